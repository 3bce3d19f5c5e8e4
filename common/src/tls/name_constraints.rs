//! The names for which an authority may issue certificates (RFC 5280, section 4.2.1.10): subjects,
//! host names, addresses, URIs and mail addresses.

use std::mem::discriminant;
use std::net::IpAddr;

use tokio_rustls::rustls::Error;
use x509_parser::prelude::{GeneralName, GeneralSubtree, X509Certificate};

use super::certificate::{CanonicalName, alternative_names, common_name, is_self_issued};
use super::error::refusal;

/// The most names times constraints, which bounds the time of a check.
const COMPARISONS_MAX: usize = 100_000;

/// Checks the names in `below`, the path from the peer's certificate to the one that `authority`
/// has signed.
pub(crate) fn check(
    authority: &X509Certificate<'_>,
    below: &[&X509Certificate<'_>],
) -> Result<(), Error> {
    let malformed = || refusal(authority, "has malformed name constraints");
    let Some(constraints) = authority.name_constraints().map_err(|_| malformed())? else {
        return Ok(());
    };
    let permitted = constraints.value.permitted_subtrees.as_deref().unwrap_or_default();
    let excluded = constraints.value.excluded_subtrees.as_deref().unwrap_or_default();
    let count = permitted.len() + excluded.len();
    let is_invalid =
        |subtree: &GeneralSubtree<'_>| matches!(subtree.base, GeneralName::Invalid(..));
    if count == 0 || permitted.iter().chain(excluded).any(is_invalid) {
        return Err(malformed());
    }
    for (index, certificate) in below.iter().enumerate() {
        if index > 0 && is_self_issued(certificate) {
            continue;
        }
        // As in Java, a common name that looks like an address or a host name counts as one,
        // unless an alternative name is of that kind.
        let common = common_name(certificate).filter(|_| index == 0).unwrap_or_default();
        let address = common.parse::<IpAddr>().ok().map(|address| match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        });
        let mut implied = match &address {
            Some(address) => vec![GeneralName::IPAddress(address)],
            None if is_host_name(&common) => vec![GeneralName::DNSName(&common)],
            None => Vec::new(),
        };
        let mails = certificate.subject().iter_email().filter_map(|mail| mail.as_str().ok());
        implied.extend(mails.map(GeneralName::RFC822Name));
        let mut names: Vec<GeneralName<'_>> = alternative_names(certificate);
        implied.retain(|name| !names.iter().any(|other| is_same_kind(name, other)));
        names.append(&mut implied);
        if certificate.subject().iter().next().is_some() {
            names.push(GeneralName::DirectoryName(certificate.subject().clone()));
        }
        if names.len().saturating_mul(count) > COMPARISONS_MAX {
            return Err(refusal(certificate, "has too many names to check them"));
        }
        if let Some(name) = names.iter().find(|name| !is_allowed(name, permitted, excluded)) {
            let reason = format!("has a name outside of its issuers' name constraints: {name}");
            return Err(refusal(certificate, &reason));
        }
    }
    Ok(())
}

fn is_host_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._*".contains(c))
}

fn is_same_kind<'a>(one: &GeneralName<'a>, other: &GeneralName<'a>) -> bool {
    discriminant(one) == discriminant(other)
}

/// Constraints apply only to names of their own kind.
fn is_allowed<'a>(
    name: &GeneralName<'a>,
    permitted: &[GeneralSubtree<'a>],
    excluded: &[GeneralSubtree<'a>],
) -> bool {
    let answers = |subtrees: &[GeneralSubtree<'a>]| -> Vec<Option<bool>> {
        let bases = subtrees.iter().map(|subtree| &subtree.base);
        bases.filter(|base| is_same_kind(name, base)).map(|base| is_within(name, base)).collect()
    };
    let permits = answers(permitted);
    !matches!(name, GeneralName::Invalid(..))
        && (permits.is_empty() || permits.contains(&Some(true)))
        && answers(excluded).iter().all(|answer| *answer == Some(false))
}

/// `None` if it cannot be told, or if a wildcard is partly within: such a name is neither permitted
/// by this constraint, nor safe from it.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            let (name, base) = (plain_host(name), plain_host(base));
            let is_within =
                base.is_empty() || has_host(&base, &name) || name.ends_with(&format!(".{base}"));
            let parent = base.split_once('.').map(|(_, parent)| parent);
            let overlaps = parent.is_some() && name.strip_prefix("*.") == parent;
            (is_within || !overlaps).then_some(is_within)
        }
        (GeneralName::URI(name), GeneralName::URI(base)) => {
            let authority = name.split_once("://")?.1.split(['/', '?', '#']).next()?;
            let host = authority.rsplit('@').next()?.split(':').next()?;
            is_host_name(host).then(|| has_host(&plain_host(base), &plain_host(host)))
        }
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => {
            let (_, host) = name.rsplit_once('@')?;
            Some(match base.contains('@') {
                true => name.eq_ignore_ascii_case(base),
                false => has_host(&plain_host(base), &plain_host(host)),
            })
        }
        (GeneralName::IPAddress(name), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = name.iter().zip(network).zip(mask);
            let agrees = bytes.all(|((own, network), mask)| own & mask == network & mask);
            [8, 32].contains(&base.len()).then_some(name.len() == network.len() && agrees)
        }
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            Some(CanonicalName::of(name).starts_with(&CanonicalName::of(base)))
        }
        (GeneralName::OtherName(kind, _), GeneralName::OtherName(other, _)) if kind != other => {
            Some(false)
        }
        _ => None,
    }
}

fn plain_host(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

/// `example.org` stands for that host, and `.example.org` for all below it.
fn has_host(base: &str, host: &str) -> bool {
    if base.starts_with('.') { host.ends_with(base) } else { host == base }
}

#[cfg(test)]
mod tests {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};

    use super::*;

    #[test]
    fn names_are_compared_by_the_rules_of_their_kind() {
        let network = [10, 1, 0, 0, 255, 255, 0, 0];
        for (name, base, expected) in [
            (DNSName("A.Team.example."), DNSName("team.example"), Some(true)),
            (DNSName("team.example"), DNSName("team.example"), Some(true)),
            (DNSName("steam.example"), DNSName("team.example"), Some(false)),
            (DNSName("team.example"), DNSName(".team.example"), Some(false)),
            (DNSName("a.team.example"), DNSName(".team.example"), Some(true)),
            (DNSName("*.team.example"), DNSName("team.example"), Some(true)),
            (DNSName("*.example"), DNSName("team.example"), None),
            (DNSName("any"), DNSName(""), Some(true)),
            (URI("spiffe://example.org/app"), URI("example.org"), Some(true)),
            (URI("spiffe://a.example.org/app"), URI("example.org"), Some(false)),
            (URI("https://a.example.org:1/app"), URI(".example.org"), Some(true)),
            (URI("https://example.org@other/example.org"), URI("example.org"), Some(false)),
            (URI("urn:example.org"), URI("example.org"), None),
            (RFC822Name("ann@example.org"), RFC822Name("example.org"), Some(true)),
            (RFC822Name("ann@example.org"), RFC822Name("bob@example.org"), Some(false)),
            (IPAddress(&[10, 1, 2, 3]), IPAddress(&network), Some(true)),
            (IPAddress(&[10, 2, 2, 3]), IPAddress(&network), Some(false)),
            (IPAddress(&[10; 16]), IPAddress(&[0; 8]), Some(false)),
        ] {
            assert_eq!(is_within(&name, &base), expected, "{name} in {base}");
        }
    }

    #[test]
    fn an_exclusion_wins_and_other_kinds_are_free() {
        let [permitted, excluded] =
            ["example", "secret.example"].map(|base| [GeneralSubtree { base: DNSName(base) }]);
        let allows = |name| is_allowed(&name, &permitted, &excluded);
        assert!(allows(DNSName("open.example")) && allows(URI("spiffe://other/app")));
        for name in ["a.secret.example", "*.example", "other"] {
            assert!(!allows(DNSName(name)), "{name}");
        }
    }
}
