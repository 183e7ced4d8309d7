//! The S3 requests of backups, with retries. `rusty-s3` signs them.

use std::{
    fmt,
    io::{self, Read},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::{Buf, Bytes};
use http::{Method, Request, header};
use mainstay_server::runtime::random;
use md5::{Digest, Md5};
use rusty_s3::{
    Credentials, S3Action, UrlStyle,
    actions::{CreateMultipartUpload, ListObjectsV2},
};
use tokio::runtime::Handle;

use super::{
    Listing, Object,
    credentials::CredentialSource,
    failure::Failure,
    http::{Response, Server, domain_of, variable},
};

const ATTEMPTS: u32 = 5;
/// Doubled after each attempt.
const FIRST_BACKOFF: Duration = Duration::from_millis(200);
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Of a download's ranges, and of an upload's first parts.
const PART_BYTES: u64 = 8 << 20;
/// Parts double after so many, so that the 10,000 that S3 allows hold more than 5 TiB, and none exceeds 5 GiB.
const PARTS_PER_SIZE: usize = 1_000;
const MAX_PARTS: u16 = 10_000;

/// The bucket and the prefix, which is empty or ends with a slash.
fn parse_location(location: &str) -> Result<(&str, String), &'static str> {
    let rest = location.strip_prefix("s3://");
    let rest = rest.ok_or("invalid location: expected s3://BUCKET/PREFIX or a path; AWS_ENDPOINT_URL names a server other than Amazon's")?;
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    if !bucket.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        || !bucket.chars().all(is_allowed)
    {
        return Err(
            "invalid bucket name: expected s3://BUCKET/PREFIX, with letters, digits, hyphens and dots in BUCKET",
        );
    }
    let levels = Vec::from_iter(prefix.split('/').filter(|level| !level.is_empty()));
    if levels.iter().any(|level| [".", ".."].contains(level)) {
        return Err("invalid prefix: expected names other than . and .. between its slashes");
    }
    Ok((
        bucket,
        levels.iter().map(|level| format!("{level}/")).collect(),
    ))
}

/// Amazon prefers the bucket in the host name, but its certificates cover no name with dots. Other servers expect it in the path.
fn url_style(endpoint: &str, bucket: &str) -> UrlStyle {
    let is_label = bucket
        .bytes()
        .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let host = endpoint.trim_end_matches('/').trim_end_matches(".cn");
    match is_label && host.ends_with(".amazonaws.com") {
        true => UrlStyle::VirtualHost,
        false => UrlStyle::Path,
    }
}

pub(in crate::commands::backup) struct Bucket {
    signer: rusty_s3::Bucket,
    prefix: String,
    server: Server,
    credentials: CredentialSource,
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "s3://{}/{}",
            self.signer.name(),
            self.prefix.trim_end_matches('/')
        )
    }
}

impl Bucket {
    pub(super) fn open(location: &str, runtime: &Handle) -> Result<Self, String> {
        let (name, prefix) = parse_location(location)?;
        let region = variable(&["AWS_REGION", "AWS_DEFAULT_REGION"])
            .unwrap_or_else(|| "us-east-1".to_owned());
        if !region
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            return Err("AWS_REGION: expected a name such as eu-central-1".to_owned());
        }
        let endpoint = variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        let endpoint =
            endpoint.unwrap_or_else(|| format!("https://s3.{region}.{}", domain_of(&region)));
        let credentials = CredentialSource::of_environment(&region, runtime)?;
        let url = format!("{}/", endpoint.trim_end_matches('/'))
            .parse()
            .ok()
            .filter(|_| !endpoint.contains('@'));
        let signer = url.and_then(|url| {
            rusty_s3::Bucket::new(url, url_style(&endpoint, name), name.to_owned(), region).ok()
        });
        let signer =
            signer.ok_or("AWS_ENDPOINT_URL: expected an endpoint such as https://HOST[:PORT]")?;
        Ok(Self {
            server: Server::new(signer.base_url().as_str(), runtime)?,
            signer,
            prefix,
            credentials,
        })
    }

    pub(super) fn list(&self, directory: &str) -> io::Result<Listing> {
        let (mut listing, mut token) = (Listing::default(), None::<String>);
        let relative = |key: &str| key.strip_prefix(&self.prefix).map(str::to_owned);
        loop {
            let page = self.retry(|credentials| {
                let mut action = self.signer.list_objects_v2(Some(credentials));
                action.with_prefix(format!("{}{directory}", self.prefix));
                action.with_delimiter("/");
                if let Some(token) = &token {
                    action.with_continuation_token(token.clone());
                }
                let response = self.send(Method::GET, action, Bytes::new(), None)?;
                let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&response.body));
                page.map_err(|_| {
                    Failure::permanent("the response is not an S3 listing; check AWS_ENDPOINT_URL")
                })
            })?;
            // Consoles create an empty object for a directory.
            let objects = page
                .contents
                .iter()
                .filter(|object| !object.key.ends_with('/'));
            listing.objects.extend(objects.filter_map(|object| {
                let (name, bytes) = (relative(&object.key)?, object.size.unwrap_or_default());
                Some(Object { name, bytes })
            }));
            let directories = page.common_prefixes.iter();
            listing.directories.extend(
                directories.filter_map(|found| relative(found.prefix.trim_end_matches('/'))),
            );
            match page.next_continuation_token {
                None => return Ok(listing),
                next if next == token => {
                    return Err(io::Error::other("the server repeats a page of the listing"));
                }
                next => token = next,
            }
        }
    }

    pub(super) fn download(&self, object: &Object) -> Download<'_> {
        Download {
            bucket: self,
            key: self.key(&object.name),
            remaining: 0..object.bytes,
            part: Bytes::new(),
        }
    }

    pub(super) fn upload(&self, name: &str) -> Upload<'_> {
        Upload {
            bucket: self,
            key: self.key(name),
            id: None,
            etags: Vec::new(),
            part: Vec::new(),
            bytes: 0,
        }
    }

    pub(super) fn delete(&self, name: &str) -> io::Result<()> {
        let key = self.key(name);
        self.retry(|credentials| {
            let action = self.signer.delete_object(Some(credentials), &key);
            self.send(Method::DELETE, action, Bytes::new(), None)
                .map(drop)
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn retry<T>(
        &self,
        mut request: impl FnMut(&Credentials) -> Result<T, Failure>,
    ) -> io::Result<T> {
        let mut attempt = 0;
        loop {
            let failure = match self
                .credentials
                .get()
                .and_then(|credentials| request(&credentials))
            {
                Ok(result) => return Ok(result),
                Err(failure) => failure,
            };
            if !failure.is_temporary || attempt + 1 == ATTEMPTS {
                return Err(failure.error);
            }
            let percent = 50 + random::number()? % 51;
            std::thread::sleep(FIRST_BACKOFF * (1 << attempt) * percent as u32 / 100);
            attempt += 1;
        }
    }

    fn send<'a>(
        &self,
        method: Method,
        mut action: impl S3Action<'a>,
        body: Bytes,
        range: Option<String>,
    ) -> Result<Response, Failure> {
        // The signature does not cover the body, and Object Lock requires this header.
        let md5 = (method == Method::PUT).then(|| BASE64_STANDARD.encode(Md5::digest(&body)));
        let mut request = Request::builder().method(method);
        if let Some(md5) = md5 {
            request = request.header("content-md5", &md5);
            action.headers_mut().insert("content-md5", md5);
        }
        if let Some(range) = range {
            request = request.header(header::RANGE, range);
        }
        let request = request
            .uri(action.sign(SIGNATURE_LIFETIME).as_str())
            .body(body);
        let response = self
            .server
            .send(request.map_err(Failure::permanent)?)
            .map_err(Failure::temporary)?;
        if response.status.is_success() {
            return Ok(response);
        }
        let region = response
            .header("x-amz-bucket-region")
            .map(str::to_owned)
            .or_else(|| response.element("Region"));
        if let Some(region) = region.filter(|region| region != self.signer.region()) {
            let problem = response.problem();
            return Err(Failure::permanent(format!(
                "{problem}; set AWS_REGION to {region}"
            )));
        }
        let mut failure = Failure::of(&response, "");
        failure.is_temporary |= response
            .element("Code")
            .is_some_and(|code| code == "ExpiredToken")
            && self.credentials.discard();
        Err(failure)
    }
}

/// Reads in ranges, so that a broken connection repeats only one of them.
pub(super) struct Download<'a> {
    bucket: &'a Bucket,
    key: String,
    remaining: std::ops::Range<u64>,
    part: Bytes,
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() && !self.remaining.is_empty() {
            let (bucket, start) = (self.bucket, self.remaining.start);
            let end = self.remaining.end.min(start + PART_BYTES);
            self.part = bucket.retry(|credentials| {
                let action = bucket.signer.get_object(Some(credentials), &self.key);
                let range = format!("bytes={start}-{}", end - 1);
                let body = bucket
                    .send(Method::GET, action, Bytes::new(), Some(range))?
                    .body;
                match body.len() as u64 {
                    length if length == end - start => Ok(body),
                    length => Err(Failure::temporary(format!(
                        "the server sent {length} bytes of a range of {}",
                        end - start
                    ))),
                }
            })?;
            self.remaining.start = end;
        }
        (&mut self.part).reader().read(buffer)
    }
}

/// One PUT for a small object, and a multipart upload for a large one. Dropping it aborts the upload.
pub(in crate::commands::backup) struct Upload<'a> {
    bucket: &'a Bucket,
    key: String,
    id: Option<String>,
    etags: Vec<String>,
    part: Vec<u8>,
    bytes: u64,
}

fn part_bytes(uploaded_parts: usize) -> u64 {
    PART_BYTES << (uploaded_parts / PARTS_PER_SIZE)
}

impl Upload<'_> {
    pub(super) fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        loop {
            // Some servers require all parts but the last to be equal.
            let free = part_bytes(self.etags.len()) as usize - self.part.len();
            let (now, later) = bytes.split_at(free.min(bytes.len()));
            self.part.extend_from_slice(now);
            if later.is_empty() {
                return Ok(());
            }
            self.send_part()?;
            bytes = later;
        }
    }

    fn send_part(&mut self) -> io::Result<()> {
        let (bucket, key) = (self.bucket, &self.key);
        let id = match &self.id {
            Some(id) => id,
            None => self.id.insert(bucket.retry(|credentials| {
                let action = bucket
                    .signer
                    .create_multipart_upload(Some(credentials), key);
                let response = bucket.send(Method::POST, action, Bytes::new(), None)?;
                let created =
                    CreateMultipartUpload::parse_response(&String::from_utf8_lossy(&response.body));
                let id = created.ok().map(|created| created.upload_id().to_owned());
                id.or_else(|| response.element("UploadId"))
                    .ok_or_else(|| Failure::temporary("the response has no upload ID"))
            })?),
        };
        let number = u16::try_from(self.etags.len() + 1)
            .ok()
            .filter(|number| *number <= MAX_PARTS);
        let number = number.ok_or_else(|| io::Error::other("the object is too large for S3"))?;
        let part = Bytes::from(std::mem::take(&mut self.part));
        self.etags.push(bucket.retry(|credentials| {
            let action = bucket
                .signer
                .upload_part(Some(credentials), key, number, id);
            let response = bucket.send(Method::PUT, action, part.clone(), None)?;
            let etag = response.header("etag").map(str::to_owned);
            etag.ok_or_else(|| Failure::temporary("the response has no ETag"))
        })?);
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<u64> {
        let bucket = self.bucket;
        let Some(id) = self.id.clone() else {
            let body = Bytes::from(std::mem::take(&mut self.part));
            return bucket.retry(|credentials| {
                let action = bucket.signer.put_object(Some(credentials), &self.key);
                bucket
                    .send(Method::PUT, action, body.clone(), None)
                    .map(|_| self.bytes)
            });
        };
        self.send_part()?;
        bucket.retry(|credentials| {
            let action = || {
                let etags = self.etags.iter().map(String::as_str);
                bucket
                    .signer
                    .complete_multipart_upload(Some(credentials), &self.key, &id, etags)
            };
            let body = action().body().map_err(Failure::permanent)?;
            let response = bucket.send(Method::POST, action(), body.into(), None)?;
            // S3 sends the status 200 first, and can still fail after it.
            match response.element("ETag") {
                Some(_) => Ok(()),
                None => Err(Failure::temporary(format!(
                    "the upload was not completed: {}",
                    response.problem()
                ))),
            }
        })?;
        self.id = None;
        Ok(self.bytes)
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if let (Some(id), Ok(credentials)) = (&self.id, self.bucket.credentials.get()) {
            let action =
                self.bucket
                    .signer
                    .abort_multipart_upload(Some(&credentials), &self.key, id);
            // The parts only take space, and the bucket's lifecycle rule removes them.
            let _ = self.bucket.send(Method::DELETE, action, Bytes::new(), None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_has_a_bucket_and_a_prefix() {
        assert_eq!(parse_location("s3://b"), Ok(("b", String::new())));
        assert_eq!(
            parse_location("s3://b.c//x/y z/"),
            Ok(("b.c", "x/y z/".to_owned()))
        );
        for invalid in [
            "gs://b/x",
            "s3://",
            "s3:///x",
            "s3://key:secret@b/x",
            "s3://b/x/../y",
        ] {
            assert!(parse_location(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_amazon_gets_the_bucket_in_the_host_name_and_only_without_dots() {
        for (endpoint, bucket, is_in_host) in [
            ("https://s3.eu-west-1.amazonaws.com", "backups-1", true),
            ("https://s3.cn-north-1.amazonaws.com.cn/", "backups", true),
            (
                "https://s3.eu-west-1.amazonaws.com",
                "backups.example",
                false,
            ),
            ("http://127.0.0.1:8333", "backups", false),
        ] {
            assert_eq!(
                matches!(url_style(endpoint, bucket), UrlStyle::VirtualHost),
                is_in_host,
                "{endpoint} {bucket}"
            );
        }
    }

    #[test]
    fn parts_stay_within_the_limits_of_s3() {
        let sizes = (0..usize::from(MAX_PARTS)).map(part_bytes);
        assert!(
            sizes
                .clone()
                .all(|size| (5 << 20..=5 << 30).contains(&size))
        );
        assert!(sizes.sum::<u64>() > 5 << 40);
    }
}
