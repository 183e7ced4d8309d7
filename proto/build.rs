//! Compiles the `.proto` files with protox, so that a build needs no `protoc`.
//!
//! Two runs: `internal/` for Mainstay's own processes, and `public/` with `mainstay/` for the API. Of the public
//! ones the descriptors are kept as bytes too, since prost's own types forget options that they do not know.

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
};

/// Names a package that no other file imports, so that an operation's `Empty` can be written as JSON.
const ALSO: &[&str] = &[
    "google/protobuf/empty.proto",
    "google/rpc/error_details.proto",
];

/// Messages that carry a secret: their `Debug` is written by hand in `src/secret.rs`.
const SECRET: &[&str] = &[
    ".yandex.cloud.iot.devices.v1.CreateRegistryRequest",
    ".yandex.cloud.iot.devices.v1.CreateDeviceRequest",
    ".yandex.cloud.iot.devices.v1.AddRegistryPasswordRequest",
    ".yandex.cloud.iot.devices.v1.AddDevicePasswordRequest",
    ".yandex.cloud.iot.broker.v1.CreateBrokerRequest",
    ".yandex.cloud.iot.broker.v1.AddBrokerPasswordRequest",
    ".yandex.cloud.iam.v1.CreateIamTokenRequest",
    ".yandex.cloud.iam.v1.CreateIamTokenResponse",
    ".yandex.cloud.iam.v1.RevokeIamTokenRequest",
    ".mainstay.v1.ApplyRequest",
    ".mainstay.v1.PasswordItem",
    ".mainstay.v1.NewPassword",
    ".mainstay.v1.UserPassword",
    ".mainstay.v1.JwtKey",
    ".mainstay.v1.JwtTrust",
    ".mainstay.v1.HttpTrust",
    ".mainstay.v1.MqttTrust",
    ".mainstay.v1.TestIssuerRequest",
    ".mainstay.v1.CreateTokenRequest",
    ".mainstay.v1.CreateTokenResponse",
    ".mainstay.v1.CreateServiceAccountResponse",
    ".mainstay.v1.KafkaTarget",
    ".mainstay.v1.MqttTarget",
    ".mainstay.v1.PostgresTarget",
    ".mainstay.v1.TargetTls",
    ".mainstay.v1.WebhookTarget",
    ".mainstay.v1.TryTransformRequest",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?);
    let out = PathBuf::from(env::var("OUT_DIR")?);
    for folder in ["internal", "public", "mainstay"] {
        println!("cargo::rerun-if-changed={folder}");
    }
    internal(&root)?;
    public(&root, &out)?;
    for file in fs::read_dir(&out)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            let code = fs::read_to_string(&path)?;
            fs::write(path, with_erased_calls(&code))?;
        }
    }
    Ok(())
}

/// `src/erased.rs` says why. If tonic writes these calls differently, that module is unused and the compiler warns.
fn with_erased_calls(code: &str) -> String {
    code.replace("grpc.unary(method, req)", "grpc.unary(crate::erased::Handler::new(method), req)")
        .replace(
            "self.inner.unary(req, path, codec).await",
            "crate::erased::decode_response(self.inner.unary(crate::erased::encode_request(req), path, codec).await?)",
        )
}

fn internal(root: &Path) -> Result<(), Box<dyn Error>> {
    let files = ["internal/v1/cluster.proto", "internal/v1/local.proto"];
    let descriptors = protox::compile(files, [root])?;
    let mut prost = tonic_prost_build::Config::new();
    prost.skip_debug([".mainstay.internal.v1.SharePasswordsRequest"]);
    for message in ["BackupPart", "BackupDescription"] {
        // The local socket gives the same as the API.
        let (internal, public) = (
            format!(".mainstay.internal.v1.{message}"),
            format!("crate::mainstay::v1::{message}"),
        );
        prost.extern_path(internal, public);
    }
    tonic_prost_build::configure()
        .bytes(".")
        .compile_fds_with_config(descriptors, prost)?;
    Ok(())
}

fn public(root: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    let base = root.join("public");
    let mut files = vec![
        "mainstay/v1/access.proto".to_owned(),
        "mainstay/v1/backup.proto".to_owned(),
        "mainstay/v1/client.proto".to_owned(),
        "mainstay/v1/cluster.proto".to_owned(),
        "mainstay/v1/fleet.proto".to_owned(),
        "mainstay/v1/integration.proto".to_owned(),
        "mainstay/v1/oidc.proto".to_owned(),
        "mainstay/v1/stream.proto".to_owned(),
        "mainstay/v1/token.proto".to_owned(),
        "mainstay/v1/topic.proto".to_owned(),
    ];
    files.extend(ALSO.iter().map(|file| (*file).to_owned()));
    collect(&base, &base.join("yandex"), &mut files)?;
    let mut compiler = protox::Compiler::new([base.as_path(), root])?;
    compiler.include_imports(true).open_files(&files)?;
    fs::write(
        out.join("public_descriptors.bin"),
        compiler.encode_file_descriptor_set(),
    )?;
    fs::write(out.join("comments.rs"), comments(&mut compiler))?;
    let mut prost = tonic_prost_build::Config::new();
    prost.skip_debug(SECRET);
    // An operation says by name what its metadata and response are.
    prost.enable_type_names();
    prost.type_name_domain(["."], "type.googleapis.com");
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .include_file("public.rs")
        .compile_fds_with_config(compiler.file_descriptor_set(), prost)?;
    Ok(())
}

/// The value of `COMMENTS` in `src/lib.rs`.
fn comments(compiler: &mut protox::Compiler) -> String {
    let files = compiler.include_source_info(true).file_descriptor_set();
    compiler.include_source_info(false);
    let mut rows = Vec::new();
    for file in &files.file {
        let name = file.name();
        let source = file.source_code_info.iter();
        for location in source.flat_map(|source| &source.location) {
            let words: Vec<&str> = location.leading_comments().split_whitespace().collect();
            if name.starts_with("mainstay/") && !words.is_empty() {
                let (path, text) = (&location.path, words.join(" "));
                rows.push(format!("({name:?}, &{path:?}, {text:?}),\n"));
            }
        }
    }
    format!("&[\n{}]\n", rows.concat())
}

/// All `.proto` files below `folder`, named from `base`, in the order of their names.
fn collect(base: &Path, folder: &Path, files: &mut Vec<String>) -> Result<(), Box<dyn Error>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(folder)? {
        entries.push(entry?.path());
    }
    entries.sort();
    for path in entries {
        if path.is_dir() {
            collect(base, &path, files)?;
        } else if path
            .extension()
            .is_some_and(|extension| extension == "proto")
        {
            let name = path.strip_prefix(base)?.to_string_lossy().into_owned();
            files.push(name);
        }
    }
    Ok(())
}
