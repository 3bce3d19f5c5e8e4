//! What the extensions of a certificate allow it to be used for (RFC 5280, section 4.2). `chain`
//! applies these checks to each certificate of a path.

use std::collections::HashSet;

use tokio_rustls::rustls::Error;
use x509_parser::prelude::{ParsedExtension, X509Certificate};

use super::certificate::is_self_issued;
use super::error::refusal;

const ANY_POLICY: &str = "2.5.29.32.0";

/// The extensions that restrict a certificate, or say whose it is: key usage, alternative names,
/// basic constraints, name constraints, policies, policy mappings, policy constraints, extended key
/// usage, inhibit anyPolicy, and Netscape's certificate type.
const APPLIED: [&str; 10] = [
    "2.5.29.15",
    "2.5.29.17",
    "2.5.29.19",
    "2.5.29.30",
    "2.5.29.32",
    "2.5.29.33",
    "2.5.29.36",
    "2.5.29.37",
    "2.5.29.54",
    "2.16.840.1.113730.1.1",
];

/// The extensions that only say where to find more, and so may be critical without being applied:
/// key identifiers and distribution points.
const HINTS: [&str; 3] = ["2.5.29.14", "2.5.29.31", "2.5.29.35"];

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Client,
    Server,
}

/// The extensions of a certificate. Those that cannot be parsed match none of the known variants,
/// so [`check_understood`] must pass before the absence of one means anything.
fn parsed<'a, 'c>(
    certificate: &'a X509Certificate<'c>,
) -> impl Iterator<Item = &'a ParsedExtension<'c>> {
    certificate.extensions().iter().map(|extension| extension.parsed_extension())
}

pub(crate) fn check_understood(certificate: &X509Certificate<'_>) -> Result<(), Error> {
    let mut seen = HashSet::new();
    for extension in certificate.extensions() {
        let oid = extension.oid.to_id_string();
        let (is_applied, content) = (APPLIED.contains(&oid.as_str()), extension.parsed_extension());
        if !seen.insert(oid.clone()) || is_applied && content.error().is_some() {
            return Err(refusal(certificate, &format!("has a malformed extension ({oid})")));
        }
        if extension.critical && !is_applied && !HINTS.contains(&oid.as_str()) {
            let reason = format!("has a critical extension that is not known ({oid})");
            return Err(refusal(certificate, &reason));
        }
    }
    Ok(())
}

/// Checks the extended key usage. Unlike Java, `chain` also holds authorities to theirs.
pub(crate) fn check_purpose(certificate: &X509Certificate<'_>, role: Role) -> Result<(), Error> {
    for extension in parsed(certificate) {
        let ParsedExtension::ExtendedKeyUsage(usage) = extension else { continue };
        let (is_listed, name) = match role {
            Role::Client => (usage.client_auth, "clientAuth"),
            Role::Server => (usage.server_auth, "serverAuth"),
        };
        if !is_listed && !usage.any {
            return Err(refusal(certificate, &format!("lacks the extended key usage {name}")));
        }
    }
    Ok(())
}

/// For the peer's own certificate.
pub(crate) fn check_signs_handshakes(
    certificate: &X509Certificate<'_>,
    role: Role,
) -> Result<(), Error> {
    for extension in parsed(certificate) {
        let lacking = match (extension, role) {
            (ParsedExtension::KeyUsage(usage), _) if !usage.digital_signature() => {
                "lacks the key usage digitalSignature"
            }
            (ParsedExtension::NSCertType(kind), Role::Client) if !kind.ssl_client() => {
                "lacks the nsCertType client"
            }
            (ParsedExtension::NSCertType(kind), Role::Server) if !kind.ssl_server() => {
                "lacks the nsCertType server"
            }
            _ => continue,
        };
        return Err(refusal(certificate, lacking));
    }
    Ok(())
}

/// Checks that a certificate may sign others.
pub(crate) fn check_authority(certificate: &X509Certificate<'_>) -> Result<(), Error> {
    if !certificate.is_ca() {
        return Err(refusal(certificate, "has signed another, but is no authority (CA:TRUE)"));
    }
    match certificate.key_usage() {
        Ok(None) => Ok(()),
        Ok(Some(usage)) if usage.value.key_cert_sign() => Ok(()),
        _ => Err(refusal(certificate, "has signed another, but lacks the key usage keyCertSign")),
    }
}

/// `below` is the path from the peer's certificate to the one that `authority` has signed.
pub(crate) fn check_path_length(
    authority: &X509Certificate<'_>,
    below: &[&X509Certificate<'_>],
) -> Result<(), Error> {
    let constraints = authority.basic_constraints().ok().flatten();
    let Some(most) = constraints.and_then(|constraints| constraints.value.path_len_constraint)
    else {
        return Ok(());
    };
    let between = below.iter().skip(1).filter(|one| !is_self_issued(one)).count();
    if u32::try_from(between).is_ok_and(|between| between <= most) {
        return Ok(());
    }
    Err(refusal(authority, &format!("allows {most} authorities below it (pathlen), not {between}")))
}

/// Policies count only if an authority requires one. Then one policy must hold along the whole
/// path. This is stricter than RFC 5280 in that constraints apply without delay, and in that paths
/// with policy mappings are refused.
pub(crate) fn check_policies(path: &[&X509Certificate<'_>]) -> Result<(), Error> {
    let requires = |extension: &ParsedExtension<'_>| match extension {
        ParsedExtension::PolicyConstraints(constraints) => {
            constraints.require_explicit_policy.is_some()
        }
        _ => false,
    };
    let Some(requiring) = path.iter().find(|one| parsed(one).any(requires)) else { return Ok(()) };
    let mut lists: Vec<Vec<String>> = Vec::new();
    let mut allows_any = true;
    for certificate in path {
        let mut list = Vec::new();
        for extension in parsed(certificate) {
            match extension {
                ParsedExtension::CertificatePolicies(policies) => {
                    list.extend(policies.iter().map(|policy| policy.policy_id.to_id_string()));
                }
                ParsedExtension::InhibitAnyPolicy(_) => allows_any = false,
                ParsedExtension::PolicyMappings(_) => {
                    let reason = "maps policies where one is required, which is not supported";
                    return Err(refusal(certificate, reason));
                }
                _ => {}
            }
        }
        lists.push(list);
    }
    let has = |list: &[String], policy: &str| {
        list.iter().any(|own| if own == ANY_POLICY { allows_any } else { own == policy })
    };
    match lists.iter().flatten().any(|policy| lists.iter().all(|list| has(list, policy))) {
        true => Ok(()),
        false => Err(refusal(requiring, "requires a policy, but none holds for the whole chain")),
    }
}
