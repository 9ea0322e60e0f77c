//! The values that say where the tier is: its URL, and the endpoint of an S3 service.
use percent_encoding::percent_decode_str;
use std::path::PathBuf;
use url::Url;

const FORMS: &str = "must be s3://BUCKET/PREFIX?region=REGION or file:///DIRECTORY";

/// A parsed `tieredStoreUrl`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Directory(PathBuf),
    S3 { bucket: String, prefix: String, region: Option<String>, uses_instance_credentials: bool },
}

impl Location {
    /// # Errors
    /// Returns a message that describes a valid URL. It never quotes `text`, which could hold a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|_| FORMS)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("must not hold credentials; set objectStoreAccessKey and objectStoreSecretKey".into());
        }
        match (url.scheme(), url.host_str()) {
            ("file", None) if text.starts_with("file:/") && url.query().is_none() && url.fragment().is_none() => {
                Ok(Location::Directory(url.to_file_path().map_err(|()| FORMS)?))
            }
            ("s3", Some(_)) if url.port().is_some() => {
                Err("names a bucket, not a server; set the server's address in objectStoreEndpoint".into())
            }
            ("s3", Some(bucket)) if url.fragment().is_none() => Self::of_s3(&url, bucket),
            _ => Err(FORMS.into()),
        }
    }

    fn of_s3(url: &Url, bucket: &str) -> Result<Self, String> {
        let is_name =
            |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        if !is_name(bucket) {
            return Err("needs a bucket name of letters, digits, '-', '.' and '_'".into());
        }
        let (mut region, mut uses_instance_credentials) = (None, false);
        for (name, value) in url.query_pairs() {
            match (&*name, &*value) {
                ("region", value) if is_name(value) => region = Some(value.to_owned()),
                ("credentials", "instance") => uses_instance_credentials = true,
                _ => return Err("takes only the options region=REGION and credentials=instance".into()),
            }
        }
        let prefix = prefix_of(url.path()).ok_or("needs a prefix without empty parts or control characters")?;
        Ok(Location::S3 { bucket: bucket.to_owned(), prefix, region, uses_instance_credentials })
    }

    /// The directory of a `file://` URL, and the prefix of all objects' names.
    pub fn root(&self) -> (Option<&PathBuf>, &str) {
        match self {
            Location::Directory(dir) => (Some(dir), ""),
            Location::S3 { prefix, .. } => (None, prefix),
        }
    }
}

/// Shows the location without its options, which do not change where the objects are.
impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Location::Directory(dir) => write!(f, "file://{}", dir.components().collect::<PathBuf>().display()),
            Location::S3 { bucket, prefix, .. } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

/// Checks the value of `objectStoreEndpoint`.
///
/// # Errors
/// Returns a message that describes a valid value.
pub fn check_endpoint(text: &str) -> Result<(), &'static str> {
    parse_endpoint(text).map(drop)
}

/// # Errors
/// As [`check_endpoint`].
pub fn parse_endpoint(text: &str) -> Result<Url, &'static str> {
    let is_plain = |url: &Url| url.username().is_empty() && url.password().is_none() && url.query().is_none();
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && is_plain(url));
    let url = url.ok_or("must be https://HOST[:PORT] or http://HOST[:PORT]")?;
    if url.host_str().is_some_and(|host| host.ends_with(".googleapis.com")) {
        return Err("cannot be Google Cloud Storage, whose S3 interface lacks conditional writes (If-None-Match)");
    }
    Ok(url)
}

/// The decoded path of an `s3://` URL without its outer slashes, if objects' names can begin with it.
fn prefix_of(path: &str) -> Option<String> {
    let decoded = percent_decode_str(path).decode_utf8().ok()?;
    let inner = decoded.strip_prefix('/').unwrap_or(&decoded);
    if inner.is_empty() {
        return Some(String::new());
    }
    let prefix = inner.strip_suffix('/').unwrap_or(inner);
    let is_part = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(|c: char| c.is_ascii_control());
    prefix.split('/').all(is_part).then(|| prefix.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_shown_without_options() {
        for (text, shown) in [
            ("s3://logs/mq/prod/?region=eu-west-1&credentials=instance", "s3://logs/mq/prod"),
            ("s3://logs", "s3://logs/"),
            ("file:///mnt/my%20tier/", "file:///mnt/my tier"),
        ] {
            assert_eq!(Location::parse(text).unwrap().to_string(), shown);
        }
    }

    #[test]
    fn a_wrong_url_is_explained_and_never_quoted() {
        for (text, why) in [
            ("/mnt/tier", "must be s3://"),
            ("file://mnt/tier", "must be s3://"),
            ("file:tier", "must be s3://"),
            ("https://logs.example/mq", "must be s3://"),
            ("s3://", "must be s3://"),
            ("s3://key:hunter2@logs/mq", "must not hold credentials"),
            ("s3://minio:9000/logs", "objectStoreEndpoint"),
            ("s3://logs/mq?secret=hunter2", "takes only the options"),
            ("s3://logs/mq?region=", "takes only the options"),
            ("s3://logs/a//b", "needs a prefix"),
        ] {
            let error = Location::parse(text).unwrap_err();
            assert!(error.contains(why) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn an_endpoint_is_a_plain_url_of_a_service_with_conditional_writes() {
        assert!(check_endpoint("127.0.0.1:9000").is_err() && check_endpoint("http://a:b@host").is_err());
        assert!(check_endpoint("https://storage.googleapis.com").unwrap_err().contains("Google Cloud Storage"));
    }

    #[test]
    fn a_prefix_has_only_parts_that_can_name_objects() {
        for (path, prefix) in [
            ("", Some("")),
            ("/", Some("")),
            ("/mq/prod/", Some("mq/prod")),
            ("/my%20mq", Some("my mq")),
            ("//", None),
            ("/mq//prod", None),
            ("/mq%2F..", None),
            ("/mq%0A", None),
            ("/%FF", None),
        ] {
            assert_eq!(prefix_of(path).as_deref(), prefix, "{path}");
        }
    }
}
