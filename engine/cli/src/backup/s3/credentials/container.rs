//! Credentials from the agent of ECS or of EKS Pod Identity, if a variable names it.

use piccolo_tls::host_of;
use ureq::http::Method;

use super::{Credentials, FETCH_TIMEOUT};
use crate::backup::s3::endpoint::Endpoint;
use crate::backup::s3::environment::{Settings, read_token, variable};
use crate::backup::s3::failure::Failure;
use crate::backup::s3::http::{Http, Network};
use crate::backup::s3::request::Request;

const ECS_AGENT: &str = "169.254.170.2";
const AGENTS: [&str; 3] = [ECS_AGENT, "169.254.170.23", "fd00:ec2::23"];

pub(super) fn endpoint() -> Result<Option<Endpoint>, &'static str> {
    let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let url = relative.map(|it| format!("http://{ECS_AGENT}/{}", it.trim_start_matches('/')));
    let url = url.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"));
    let why = "AWS_CONTAINER_CREDENTIALS_FULL_URI must be an HTTPS URL, or an HTTP URL of loopback \
               or of the agent of ECS or EKS";
    url.map(|it| Endpoint::parse(&it).filter(is_confidential).ok_or(why)).transpose()
}

pub(super) fn fetch(endpoint: &Endpoint, settings: &Settings) -> Result<Credentials, Failure> {
    let token = match variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        Some(path) => Some(read_token(&path)?),
        None => variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
    };
    let mut request = Request::new(Method::GET, "");
    request.headers.extend(token.clone().map(|it| ("authorization", it)));
    let http = Http::new(endpoint.clone(), Network { proxy: None, ..settings.network.clone() })?;
    let reply = http.send(request, FETCH_TIMEOUT, token.as_deref().as_slice())?;
    Credentials::from_json(reply.body()).ok_or(Failure::Malformed)
}

/// Whether the token and the keys are encrypted or stay on this machine.
fn is_confidential(endpoint: &Endpoint) -> bool {
    endpoint.has_tls
        || host_of(&endpoint.authority) == "localhost"
        || endpoint.address.is_some_and(|it| it.is_loopback() || AGENTS.contains(&&*it.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_urls_may_omit_tls() {
        let is_accepted = |url| is_confidential(&Endpoint::parse(url).unwrap());
        let accepted = ["http://localhost/a", "http://[::1]:1/a?b", "https://agent.invalid"];
        assert!(accepted.into_iter().all(is_accepted));
        assert!(!is_accepted("http://localhost.invalid"));
    }
}
