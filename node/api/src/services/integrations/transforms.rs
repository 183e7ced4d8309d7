//! Compiles transforms and tries them on a message, in the node's worker processes.

use mainstay_core::{
    forwarding::Message,
    ids::FolderId,
    protocol::{
        body::BodyRef,
        codec::{PropertyId, QoS, Value, encode_properties},
        topic::TopicName,
    },
    state::integrations::{
        EncodedTarget, Integration, IntegrationRecord, IntegrationSettings, MessageId,
    },
};
use mainstay_proto::mainstay::v1::{TransformResult, TryTransformRequest, TryTransformResponse};
use mainstay_targets::{
    check_result, result_warnings,
    transform::{StoredProgram, Transformer, Trial, TrialError, with_program},
};
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext, authenticated_request::AuthenticatedRequest, to_proto::quoted,
    },
    identity::rights::Action,
    services::integrations::{lookup, settings},
};

const MAX_WARNINGS: usize = 20;

/// Refuses a program that does not compile, and returns its warnings. `folder` is the tenant whose turn it takes.
pub(in crate::services) async fn check(
    context: &ApiContext,
    folder: Option<FolderId>,
    program: &str,
) -> Result<Vec<String>, Status> {
    let warnings = run(context, folder, &without_target(program), None)
        .await?
        .warnings;
    Ok(Vec::from_iter(
        warnings.iter().map(|text| format!("transform: {text}")),
    ))
}

pub(super) async fn try_on_message(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &TryTransformRequest,
) -> Result<TryTransformResponse, Status> {
    let state = context.cluster().read().await?;
    let ids = (&*asked.registry_id, &*asked.broker_id);
    let (space, folder) = lookup::find_space(caller, &state, Action::Change, ids)?;
    let message = message(context, asked)?;
    let settings = IntegrationSettings::new("", Vec::new(), EncodedTarget::default());
    let (id, _) = message.decode(&settings::unsaved(
        space.id(),
        space,
        context.cluster().now(),
        settings,
    ));
    // A program that an earlier release stored is tried as its integration runs it.
    let integrations = state.integrations().of_space(&space).iter();
    let target = integrations
        .map(|one| &one.settings.target)
        .find(|stored| StoredProgram::of(stored).text() == asked.transform)
        .map_or_else(|| without_target(&asked.transform), EncodedTarget::clone);
    let Trial {
        transformed,
        mut warnings,
    } = run(context, Some(folder), &target, Some((id, message))).await?;
    let transformed = transformed.and_then(|results| {
        let check = |result| check_result(asked, space, state.catalog(), result);
        results.iter().try_for_each(check)?;
        Ok(results)
    });
    for warning in transformed
        .iter()
        .flatten()
        .flat_map(|result| result_warnings(asked, result))
    {
        if warnings.len() < MAX_WARNINGS && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    let results = transformed.iter().flatten().map(|result| {
        let record = result.record();
        TransformResult {
            topic: record.topic.to_owned(),
            payload: record.body.payload.to_vec().into(),
            retain: record.is_retained,
        }
    });
    Ok(TryTransformResponse {
        results: results.collect(),
        error: transformed.err().unwrap_or_default(),
        warnings,
    })
}

/// What an integration would send for a message; nothing if its transform fails.
pub(in crate::services) async fn results(
    context: &ApiContext,
    (integration, folder): (&Integration, &FolderId),
    message: Message,
) -> Vec<Message> {
    let target = &integration.settings.target;
    if StoredProgram::of(target).text().is_empty() {
        return vec![message];
    }
    let sample = Some((message.decode(integration).0, message));
    let trial = run(context, Some(folder.clone()), target, sample).await;
    trial
        .ok()
        .and_then(|trial| trial.transformed.ok())
        .unwrap_or_default()
}

fn without_target(program: &str) -> EncodedTarget {
    with_program(&EncodedTarget::default(), program)
}

async fn run(
    context: &ApiContext,
    folder: Option<FolderId>,
    target: &EncodedTarget,
    sample: Option<(MessageId, Message)>,
) -> Result<Trial, Status> {
    let program = StoredProgram::of(target);
    let transformer = Transformer::new(&context.options().targets.workers(), folder, program);
    Box::pin(transformer.trial(target, sample))
        .await
        .map_err(|error| match error {
            TrialError::Invalid(_) => Status::invalid_argument(format!("transform: {error}")),
            TrialError::Lost(_) => Status::unavailable(error.to_string()),
        })
}

fn message(context: &ApiContext, asked: &TryTransformRequest) -> Result<Message, Status> {
    TopicName::new(&asked.topic).map_err(|error| {
        Status::invalid_argument(format!("topic: {}: {error}", quoted(&asked.topic)))
    })?;
    let device = Some(&asked.device_id)
        .filter(|id| !id.is_empty())
        .map(|id| {
            id.parse().map_err(|_| {
                Status::invalid_argument(format!("device_id: expected an ID, found {}", quoted(id)))
            })
        });
    let pairs = asked.user_properties.iter();
    let properties = encode_properties(
        pairs.map(|(name, value)| (PropertyId::UserProperty, Value::Pair(name, value))),
    )
    .map_err(|error| Status::invalid_argument(format!("user_properties: {error}")))?;
    let record = IntegrationRecord {
        at: context.cluster().now(),
        device: device.transpose()?,
        username: &asked.username,
        client_id: &asked.client_id,
        topic: &asked.topic,
        qos: match asked.qos {
            0 => QoS::AtMostOnce,
            1 => QoS::AtLeastOnce,
            _ => QoS::ExactlyOnce,
        },
        is_retained: asked.retain,
        body: BodyRef {
            payload: &asked.payload,
            properties: &properties,
            expiry: None,
        },
        ..IntegrationRecord::default()
    };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    Ok(Message::new(0, bytes.into()))
}
