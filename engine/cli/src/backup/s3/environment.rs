//! The settings of S3, from environment variables and the shared files of AWS.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ureq::{Proxy, ProxyProtocol};

use super::S3;
use super::client::Client;
use super::credentials::{Credentials, Provider, Source};
use super::endpoint::{Endpoint, Variant};
use super::http::{Http, Network};
use super::multipart::Abandoned;
use super::profiles::{self, Profile};
use crate::backup::BackupError;

const FILE_BYTES_MAX: usize = 4 << 20;
const S3_URL_VARIABLES: &[&str] = &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];

/// What requests to S3 and for credentials have in common.
pub(super) struct Settings {
    pub(super) region: String,
    pub(super) variant: Variant,
    pub(super) network: Network,
    pub(super) sts_url: Option<String>,
}

impl S3 {
    /// Sends no request.
    pub(crate) fn from_environment(
        bucket: &str,
        prefix: &str,
        timeout: Duration,
    ) -> Result<Self, BackupError> {
        Ok(Self {
            bucket: bucket.into(),
            prefix: prefix.into(),
            encryption: encryption().map_err(BackupError::Usage)?,
            client: client(bucket, timeout)
                .or_else(|why| check_credentials_file().and(Err(BackupError::Usage(why))))?,
            lacks_conditions: AtomicBool::new(false),
            abandoned: Abandoned::default(),
        })
    }
}

/// A missing file is no usage error, since another service may still have to write it.
fn check_credentials_file() -> Result<(), BackupError> {
    let path = variable("AWS_SHARED_CREDENTIALS_FILE").map(|it| expand_home(&it));
    path.map_or(Ok(()), |it| it.metadata().map(drop).map_err(|error| BackupError::Read(it, error)))
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
}

/// Reads both files. Only the profile `default` may be missing.
pub(super) fn read_profile(name: &str) -> Result<Profile, String> {
    let mut profile = (name == "default").then(Profile::new);
    let files = [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")];
    for (setting, file) in files {
        let path = expand_home(&variable(setting).unwrap_or_else(|| format!("~/.aws/{file}")));
        // A service may have no access to its home directory.
        if path.try_exists().unwrap_or_else(|_| variable(setting).is_some()) {
            profiles::parse(&read_text(&path)?, name, &mut profile).map_err(|line| {
                format!("{}, line {line}: write [PROFILE] or NAME = VALUE", path.display())
            })?;
        }
    }
    profile.ok_or_else(|| {
        format!(
            "there is no profile {name:?}: check AWS_PROFILE, AWS_CONFIG_FILE and \
             AWS_SHARED_CREDENTIALS_FILE"
        )
    })
}

pub(super) fn read_token(path: &str) -> Result<String, String> {
    let text = read_text(&expand_home(path))?;
    if text.trim().lines().count() != 1 {
        return Err(format!("{path} must hold a token on one line"));
    }
    Ok(text.trim().into())
}

fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|it| it.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!("{} is too long for a file of profiles or a token", path.display()));
    } else if bytes.contains(&0) {
        return Err(format!("save {} as UTF-8", path.display()));
    }
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').into())
}

fn expand_home(path: &str) -> PathBuf {
    let in_home = path.strip_prefix("~/").and_then(|it| Some(std::env::home_dir()?.join(it)));
    in_home.unwrap_or_else(|| path.into())
}

/// The source of credentials, and the profile that has the other settings.
fn source_and_profile() -> Result<(Source, Profile), String> {
    let name = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
    let Some(keys) = Credentials::from_environment()? else {
        let name = name.as_deref().unwrap_or("default");
        let profile = read_profile_with_services(name)?;
        return Ok((Source::find(name)?, profile));
    };
    let has_url = S3_URL_VARIABLES.iter().any(|it| variable(it).is_some());
    let profile = match name.as_deref().map(read_profile_with_services) {
        // The default profile may be meant for other tools, and must not redirect these keys.
        None => Profile::new(),
        Some(profile) if has_url => profile.unwrap_or_default(),
        // Without the profile's endpoint, the requests would go to AWS.
        Some(profile) => profile?,
    };
    Ok((Source::Keys(keys), profile))
}

fn read_profile_with_services(name: &str) -> Result<Profile, String> {
    let mut profile = read_profile(name)?;
    if let Some(services) = profile.remove("services") {
        profile.extend(read_profile(&format!("services {services}"))?);
    }
    Ok(profile)
}

fn client(bucket: &str, timeout: Duration) -> Result<Client, String> {
    let (source, profile) = source_and_profile()?;
    let setting = |variables: &[&str], key: &str| {
        variables.iter().find_map(|it| variable(it)).or_else(|| profile.get(key).cloned())
    };
    let region = setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
    let region = region.unwrap_or_else(|| "us-east-1".into());
    let is_on = |name, key| setting(&[name], key).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let variant = Variant {
        is_fips: is_on("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint"),
        is_dual_stack: is_on("AWS_USE_DUALSTACK_ENDPOINT", "use_dualstack_endpoint"),
    };
    let url = setting(S3_URL_VARIABLES, "s3.endpoint_url");
    let url = url.or_else(|| profile.get("endpoint_url").cloned());
    let sts_url = setting(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"], "sts.endpoint_url");
    let sts_url = sts_url.or_else(|| profile.get("endpoint_url").cloned());
    let style = setting(&["PICCOLO_S3_ADDRESSING_STYLE"], "s3.addressing_style");
    let ca = setting(&["AWS_CA_BUNDLE"], "ca_bundle").as_deref().map(expand_home);
    let network = Network { ca, proxy: proxy()? };

    let endpoint = Endpoint::of_bucket(bucket, &region, variant, url.as_deref(), style.as_deref())?;
    let http = Http::new(endpoint, network.clone())?;
    let provider =
        Provider::new(source, Settings { region: region.clone(), variant, network, sts_url });
    Ok(Client::new(http, region, provider, timeout))
}

/// `HTTPS_PROXY` is ignored: it is often set for other programs, and may not reach the store.
fn proxy() -> Result<Option<Proxy>, &'static str> {
    let Some(url) = variable("PICCOLO_S3_PROXY") else { return Ok(None) };
    let proxy = Proxy::new(&url).ok().filter(|it| it.protocol() == ProxyProtocol::Http);
    proxy.map(Some).ok_or("PICCOLO_S3_PROXY is not valid: write http://[USER:PASSWORD@]HOST:PORT")
}

fn encryption() -> Result<Vec<(&'static str, String)>, String> {
    let key = variable("PICCOLO_S3_SSE_KMS_KEY_ID");
    let method = variable("PICCOLO_S3_SSE").or_else(|| key.as_ref().map(|_| "aws:kms".into()));
    let why = match (method.as_deref(), &key) {
        (_, Some(key)) if !key.bytes().all(|it| it.is_ascii_graphic()) => {
            "PICCOLO_S3_SSE_KMS_KEY_ID is not valid: write the id, alias or ARN of a key"
        }
        (Some("AES256"), Some(_)) => "PICCOLO_S3_SSE_KMS_KEY_ID needs PICCOLO_S3_SSE=aws:kms",
        (None | Some("AES256" | "aws:kms" | "aws:kms:dsse"), _) => {
            let method = method.map(|it| ("x-amz-server-side-encryption", it));
            let key = key.map(|it| ("x-amz-server-side-encryption-aws-kms-key-id", it));
            return Ok(method.into_iter().chain(key).collect());
        }
        _ => "PICCOLO_S3_SSE must be AES256, aws:kms or aws:kms:dsse",
    };
    Err(why.into())
}
