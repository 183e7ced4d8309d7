//! The routes of the JSON binding, from the templates of `google.api.http`.
//!
//! A template is made of segments that are text or `{field}`, and may end with `:verb`. A verb wins over a field
//! that would take it for a part of its value, unless its colon is escaped.

use std::sync::Arc;

use http::Method as Verb;
use percent_encoding::percent_decode_str;
use prost_reflect::FieldDescriptor;

use crate::transport::descriptors::{Binding, Descriptors, Error, Method};

/// All routes. Some seventy, so that looking at each costs less than a message's first field.
#[derive(Debug)]
pub(super) struct Table {
    routes: Vec<Route>,
}

/// One binding of one method.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) method: Arc<Method>,
    pub(super) has_body: bool,
    pub(super) verb: Verb,
    segments: Vec<Segment>,
    /// What the path ends with, after a colon.
    suffix: Option<String>,
}

#[derive(Debug)]
enum Segment {
    Text(String),
    Field(FieldDescriptor),
}

/// A route with the values from the path, which may be no UTF-8.
#[derive(Debug)]
pub(super) struct RouteMatch<'t> {
    pub(super) route: &'t Route,
    pub(super) fields: Vec<(FieldDescriptor, Vec<u8>)>,
}

/// Why no route was found.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NoRoute {
    /// No route has this path.
    Path,
    Verb(Vec<Verb>),
}

impl Table {
    pub(super) fn new(descriptors: &Descriptors) -> Result<Self, Error> {
        let mut routes = Vec::new();
        for method in descriptors.methods() {
            for binding in &method.bindings {
                routes.push(Route::new(method, binding)?);
            }
        }
        Ok(Self { routes })
    }

    /// The route for a verb and a path as it stands in the request.
    pub(super) fn find(&self, verb: &Verb, path: &str) -> Result<RouteMatch<'_>, NoRoute> {
        let segments = split(path);
        for with_suffix in [true, false] {
            let fitting: Vec<RouteMatch<'_>> = self
                .routes
                .iter()
                .filter(|route| route.suffix.is_some() == with_suffix)
                .filter_map(|route| route.matched(&segments))
                .collect();
            if fitting.is_empty() {
                continue;
            }
            let verbs = fitting.iter().map(|found| found.route.verb.clone());
            let verbs = verbs.collect();
            let right = fitting.into_iter().find(|found| found.route.verb == *verb);
            return right.ok_or(NoRoute::Verb(verbs));
        }
        Err(NoRoute::Path)
    }
}

impl Route {
    fn new(method: &Arc<Method>, binding: &Binding) -> Result<Self, Error> {
        let wrong = |what: String| Error::Binding {
            method: method.path.clone(),
            template: binding.template.clone(),
            what,
        };
        let path = binding.template.strip_prefix('/');
        let path = path.ok_or_else(|| wrong("a path that begins with no slash".to_owned()))?;
        let (path, suffix) = match path.rsplit_once(':') {
            Some((path, suffix)) => (path, Some(suffix.to_owned())),
            None => (path, None),
        };
        let mut segments = Vec::new();
        for part in path.split('/') {
            let name = part.strip_prefix('{').and_then(|p| p.strip_suffix('}'));
            segments.push(match name {
                Some(name) => {
                    let field = method.input.get_field_by_name(name);
                    let field = field.filter(|f| !f.is_list() && !f.is_map());
                    let field = field.ok_or_else(|| wrong(format!("no field {name}")))?;
                    Segment::Field(field)
                }
                None if part.is_empty() || part.contains(['{', '}', '*']) => {
                    return Err(wrong(format!("segment {part:?}")));
                }
                None => Segment::Text(part.to_owned()),
            });
        }
        Ok(Self {
            method: method.clone(),
            has_body: binding.has_body,
            verb: binding.verb.clone(),
            segments,
            suffix,
        })
    }

    /// `path` has the segments as they stand in the request: only a colon that is not escaped begins a verb.
    fn matched(&self, path: &[&str]) -> Option<RouteMatch<'_>> {
        if path.len() != self.segments.len() {
            return None;
        }
        let mut fields = Vec::new();
        let last = path.len() - 1;
        for (at, (segment, part)) in self.segments.iter().zip(path).enumerate() {
            let part = match &self.suffix {
                Some(suffix) if at == last => {
                    let (part, found) = part.rsplit_once(':')?;
                    (unescaped(found) == suffix.as_bytes()).then_some(part)?
                }
                _ => part,
            };
            let part = unescaped(part);
            match segment {
                Segment::Text(text) if text.as_bytes() == part => {}
                Segment::Field(field) if !part.is_empty() => fields.push((field.clone(), part)),
                Segment::Text(_) | Segment::Field(_) => return None,
            }
        }
        Some(RouteMatch {
            route: self,
            fields,
        })
    }
}

/// The segments of a path, as they are.
fn split(path: &str) -> Vec<&str> {
    path.strip_prefix('/').unwrap_or(path).split('/').collect()
}

/// A part of a path with its escapes undone.
fn unescaped(part: &str) -> Vec<u8> {
    percent_decode_str(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        Table::new(&Descriptors::public().unwrap()).unwrap()
    }

    fn to(table: &Table, verb: &Verb, path: &str) -> Result<(String, Vec<String>), NoRoute> {
        table.find(verb, path).map(|found| {
            let fields = found.fields.into_iter();
            let values = fields.map(|(_, value)| String::from_utf8_lossy(&value).into_owned());
            (found.route.method.path.clone(), values.collect())
        })
    }

    #[test]
    fn every_binding_is_reached_and_none_hides_another() {
        let descriptors = Descriptors::public().unwrap();
        let table = table();
        let mut count = 0;
        for method in descriptors.methods() {
            for binding in &method.bindings {
                let path: String = binding
                    .template
                    .split_inclusive(['{', '}'])
                    .map(|part| match part.strip_suffix('}') {
                        Some(_) => "x1",
                        None => part.strip_suffix('{').unwrap_or(part),
                    })
                    .collect();
                let (reached, values) = to(&table, &binding.verb, &path).unwrap();
                assert_eq!(reached, method.path, "{path}");
                assert!(values.iter().all(|value| value == "x1"));
                let segments = split(&path);
                let as_good = table
                    .routes
                    .iter()
                    .filter(|route| route.verb == binding.verb)
                    .filter(|route| route.suffix.is_some() == binding.template.contains(':'))
                    .filter(|route| route.matched(&segments).is_some())
                    .count();
                assert_eq!(as_good, 1, "{path} has one route");
                count += 1;
            }
        }
        assert_eq!(count, 153);
    }

    #[test]
    fn a_verb_wins_over_a_field_unless_its_colon_is_escaped() {
        let table = table();
        let operation = "/yandex.cloud.operation.OperationService";
        assert_eq!(
            to(&table, &Verb::GET, "/operations/a:cancel"),
            Ok((format!("{operation}/Cancel"), vec!["a".to_owned()]))
        );
        assert_eq!(
            to(&table, &Verb::GET, "/operations/a%3Acancel"),
            Ok((format!("{operation}/Get"), vec!["a:cancel".to_owned()]))
        );
        assert_eq!(
            to(&table, &Verb::GET, "/operations/a%3ab:%63ancel"),
            Ok((format!("{operation}/Cancel"), vec!["a:b".to_owned()]))
        );
        let escaped = to(
            &table,
            &Verb::POST,
            "/iot-devices/v1/registries/a%3Adisable",
        );
        assert!(matches!(escaped, Err(NoRoute::Verb(_))), "{escaped:?}");
        assert_eq!(
            to(&table, &Verb::GET, "/operations/a:b%2Fc"),
            Ok((format!("{operation}/Get"), vec!["a:b/c".to_owned()]))
        );
    }

    #[test]
    fn what_is_not_there_and_what_is_not_allowed_are_told_apart() {
        let table = table();
        let registry = "/iot-devices/v1/registries/a";
        assert_eq!(to(&table, &Verb::GET, "/nothing"), Err(NoRoute::Path));
        assert_eq!(
            to(&table, &Verb::GET, &format!("{registry}/")),
            Err(NoRoute::Path)
        );
        assert_eq!(
            to(&table, &Verb::GET, &format!("{registry}:disable")),
            Err(NoRoute::Verb(vec![Verb::POST]))
        );
        let Err(NoRoute::Verb(verbs)) = to(&table, &Verb::PUT, registry) else {
            panic!("it is there")
        };
        assert_eq!(verbs.len(), 3);
    }
}
