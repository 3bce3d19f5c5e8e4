//! Reads a Kerberos login from the properties of Java's clients or of librdkafka.

use crate::jaas::LoginModule;
use crate::kerberos::{KerberosClient, TicketSource};

pub(super) const SERVICE: &str = "sasl.kerberos.service.name";
pub(super) const KEYTAB: &str = "sasl.kerberos.keytab";
pub(super) const PRINCIPAL: &str = "sasl.kerberos.principal";

const JAAS: &str = "sasl.jaas.config";

/// `module` is the one in `sasl.jaas.config`. An error has the key and the reason.
pub(super) fn client(
    value: &dyn Fn(&str) -> Option<String>,
    module: Option<&LoginModule>,
) -> Result<KerberosClient, (&'static str, String)> {
    // Whoever gives a password expects it to be checked.
    if let Some(key) = ["sasl.username", "sasl.password"].into_iter().find(|it| value(it).is_some())
    {
        return Err((key, "is not for GSSAPI, which takes a keytab or the ticket of kinit".into()));
    }
    let value = |key: &str| value(key).map(|text| text.trim().to_owned());
    let of_module = module.and_then(|it| it.option("serviceName")).map(|it| it.expose().to_owned());
    let service = match (value(SERVICE), of_module) {
        (Some(one), Some(other)) if one != other => {
            return Err((SERVICE, format!("differs from serviceName in {JAAS}")));
        }
        (one, other) => one.or(other).unwrap_or_else(|| "kafka".to_owned()),
    };
    if service.is_empty() || service.contains(['/', '@']) {
        return Err((SERVICE, "expected the first part of a principal, such as kafka".to_owned()));
    }
    let Some(module) = module else {
        let keytab = value(KEYTAB).map(|path| TicketSource::keytab(&path));
        let source = keytab.unwrap_or(TicketSource::Cache(None));
        return Ok(KerberosClient { service, principal: value(PRINCIPAL), source });
    };
    if let Some(key) = [KEYTAB, PRINCIPAL].into_iter().find(|key| value(key).is_some()) {
        return Err((key, format!("set either this or {JAAS}")));
    }
    KerberosClient::of_module(module, service).map_err(|reason| (JAAS, reason))
}

#[cfg(test)]
mod tests {
    use super::super::SaslLogin;
    use crate::config::Settings;
    use crate::kerberos::KRB5_MODULE;

    fn login(text: &str) -> Result<SaslLogin, String> {
        let mut properties = Settings::new();
        properties.add_properties("client.properties", text).unwrap();
        SaslLogin::from_properties(&properties).map_err(|error| error.to_string())
    }

    #[test]
    fn both_spellings_name_the_same_login() {
        let java = format!(
            "sasl.jaas.config={KRB5_MODULE} required useKeyTab=true storeKey=true keyTab=\"/k\" \
             principal=\"app@R\" serviceName=s;"
        );
        let other = "sasl.mechanisms=gssapi\nsasl.kerberos.keytab=FILE:/k\n\
            sasl.kerberos.principal=app@R\nsasl.kerberos.service.name=s";
        assert_eq!(login(&java).unwrap(), login(other).unwrap());
        let conflict = login(&format!("{java}\nsasl.kerberos.service.name=kafka")).unwrap_err();
        assert!(conflict.contains("differs from serviceName"), "{conflict}");
    }

    #[test]
    fn a_password_is_not_passed_over() {
        let error = login("sasl.mechanism=GSSAPI\nsasl.username=u\nsasl.password=hush");
        assert!(error.unwrap_err().contains("not for GSSAPI"));
        assert!(login("sasl.username=u\nsasl.password=hush").unwrap_err().contains("SCRAM"));
    }
}
