//! Kafka's broker configs for authentication, authorization and encryption.

use super::Valid::*;
use super::config_keys;

config_keys! {
    pub(crate) const SECURITY: Kafka;

    String "authorizer.class.name" = "", Any, ReadOnly, Works:
        "Kafka's StandardAuthorizer or AclAuthorizer enforces ACLs; empty allows everything.";
    List "config.providers" = "", Any, ClusterWide, Works:
        "Providers that fill in variables in the values of the file: env, file, directory.";
    Int "connection.failed.authentication.delay.ms" = "100", AtLeast(0), ReadOnly, Works:
        "Wait before a connection is closed whose authentication failed, against guessing.";
    Long "connections.max.reauth.ms" = "0", Any, ReadOnly, Works:
        "A SASL session must authenticate again within this time; 0 for no limit.";
    Long "delegation.token.expiry.check.interval.ms" = "3600000", AtLeast(1), ReadOnly, Works:
        "Time between the searches for expired delegation tokens.";
    Long "delegation.token.expiry.time.ms" = "86400000", AtLeast(1), ReadOnly, Works:
        "Time for which a delegation token is good until it is renewed.";
    Long "delegation.token.max.lifetime.ms" = "604800000", AtLeast(1), ReadOnly, Works:
        "Time after which a delegation token can no longer be renewed.";
    Password "delegation.token.secret.key" = null, Any, ReadOnly, Works:
        "Secret with which delegation tokens are made; the same on all brokers.";
    Class "principal.builder.class" =
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        Any, PerBroker, JAVA:
        "Java class that says who is calling; Ottla loads no Java classes.";
    Class "sasl.client.callback.handler.class" = null, Any, ReadOnly, BROKER_LOGIN:
        "Java class of SASL client callbacks; Ottla loads no Java classes.";
    List "sasl.enabled.mechanisms" = "GSSAPI", Any, PerBroker, Works:
        "Offered SASL mechanisms: SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER, GSSAPI.";
    Password "sasl.jaas.config" = null, Any, PerBroker, Works:
        "Login module and options of a SASL mechanism, in JAAS format.";
    String "sasl.kerberos.kinit.cmd" = "/usr/bin/kinit", Any, PerBroker, KERBEROS:
        "Path of the kinit command.";
    Long "sasl.kerberos.min.time.before.relogin" = "60000", Any, PerBroker, KERBEROS:
        "Shortest time between two attempts to authenticate with Kerberos.";
    List "sasl.kerberos.principal.to.local.rules" = "DEFAULT", Any, PerBroker, Works:
        "Rules that turn Kerberos principals into short names.";
    String "sasl.kerberos.service.name" = null, Any, PerBroker, Works:
        "The service's name in its Kerberos principal.";
    Double "sasl.kerberos.ticket.renew.jitter" = "0.05", Any, PerBroker, KERBEROS:
        "Random share of the time before a Kerberos ticket is renewed.";
    Double "sasl.kerberos.ticket.renew.window.factor" = "0.8", Any, PerBroker, KERBEROS:
        "Share of a Kerberos ticket's life after which it is renewed.";
    Class "sasl.login.callback.handler.class" = null, Any, ReadOnly, BROKER_LOGIN:
        "Java class of SASL login callbacks; Ottla loads no Java classes.";
    Class "sasl.login.class" = null, Any, ReadOnly, BROKER_LOGIN:
        "Java class of the SASL login; Ottla loads no Java classes.";
    Int "sasl.login.connect.timeout.ms" = null, Any, ReadOnly, BROKER_LOGIN:
        "Time that connecting to the OAuth provider may take.";
    Int "sasl.login.read.timeout.ms" = null, Any, ReadOnly, BROKER_LOGIN:
        "Time that an answer of the OAuth provider may take.";
    Short "sasl.login.refresh.buffer.seconds" = "300", Any, PerBroker, BROKER_LOGIN:
        "Time before its end by which a SASL credential is renewed.";
    Short "sasl.login.refresh.min.period.seconds" = "60", Any, PerBroker, BROKER_LOGIN:
        "Shortest time between two renewals of a SASL credential.";
    Double "sasl.login.refresh.window.factor" = "0.8", Any, PerBroker, BROKER_LOGIN:
        "Share of a SASL credential's life after which it is renewed.";
    Double "sasl.login.refresh.window.jitter" = "0.05", Any, PerBroker, BROKER_LOGIN:
        "Random share of the time before a SASL credential is renewed.";
    Long "sasl.login.retry.backoff.max.ms" = "10000", Any, ReadOnly, BROKER_LOGIN:
        "Longest wait between two attempts to get a token from the OAuth provider.";
    Long "sasl.login.retry.backoff.ms" = "100", Any, ReadOnly, BROKER_LOGIN:
        "First wait between two attempts to get a token from the OAuth provider.";
    String "sasl.mechanism.inter.broker.protocol" = "GSSAPI", Any, PerBroker, BROKER_LOGIN:
        "SASL mechanism between brokers.";
    Boolean "sasl.oauthbearer.allow.unverified.audience" = "false", Any, ReadOnly, Works:
        "Whether OAuth tokens are accepted whose audience is not checked.";
    Boolean "sasl.oauthbearer.allow.unverified.issuer" = "false", Any, ReadOnly, Works:
        "Whether OAuth tokens are accepted whose issuer is not checked.";
    String "sasl.oauthbearer.assertion.algorithm" = "RS256",
        OneOfIgnoreCase(&["ES256", "RS256"]), ReadOnly, BROKER_LOGIN:
        "Algorithm with which OAuth assertions are signed.";
    String "sasl.oauthbearer.assertion.claim.aud" = null, Any, ReadOnly, BROKER_LOGIN:
        "Audience claim of OAuth assertions.";
    Int "sasl.oauthbearer.assertion.claim.exp.seconds" = "300", Between(0, 86_400),
        ReadOnly, BROKER_LOGIN:
        "Seconds for which an OAuth assertion is good.";
    String "sasl.oauthbearer.assertion.claim.iss" = null, Any, ReadOnly, BROKER_LOGIN:
        "Issuer claim of OAuth assertions.";
    Boolean "sasl.oauthbearer.assertion.claim.jti.include" = "false", Any, ReadOnly, BROKER_LOGIN:
        "Whether OAuth assertions include a unique ID.";
    Int "sasl.oauthbearer.assertion.claim.nbf.seconds" = "60", Between(0, 3600),
        ReadOnly, BROKER_LOGIN:
        "Seconds before now from which an OAuth assertion is good.";
    String "sasl.oauthbearer.assertion.claim.sub" = null, Any, ReadOnly, BROKER_LOGIN:
        "Subject claim of OAuth assertions.";
    String "sasl.oauthbearer.assertion.file" = null, Any, ReadOnly, BROKER_LOGIN:
        "File that holds a ready OAuth assertion.";
    String "sasl.oauthbearer.assertion.private.key.file" = null, Any, ReadOnly, BROKER_LOGIN:
        "File of the key that signs OAuth assertions.";
    Password "sasl.oauthbearer.assertion.private.key.passphrase" = null, Any,
        ReadOnly, BROKER_LOGIN:
        "Passphrase of the key that signs OAuth assertions.";
    String "sasl.oauthbearer.assertion.template.file" = null, Any, ReadOnly, BROKER_LOGIN:
        "File with further claims of OAuth assertions.";
    String "sasl.oauthbearer.client.credentials.client.id" = null, Any, ReadOnly, BROKER_LOGIN:
        "Client ID for the OAuth client-credentials grant.";
    Password "sasl.oauthbearer.client.credentials.client.secret" = null, Any,
        ReadOnly, BROKER_LOGIN:
        "Client secret for the OAuth client-credentials grant.";
    Int "sasl.oauthbearer.clock.skew.seconds" = "30", Any, ReadOnly, Works:
        "Seconds by which the clocks of broker and OAuth provider may differ.";
    List "sasl.oauthbearer.expected.audience" = "", Any, ReadOnly, Works:
        "Audiences of which an OAuth token must name one.";
    String "sasl.oauthbearer.expected.issuer" = null, Any, ReadOnly, Works:
        "Issuer that an OAuth token must name.";
    Long "sasl.oauthbearer.jwks.endpoint.refresh.ms" = "3600000", Any, ReadOnly, Works:
        "Time between two fetches of the OAuth provider's keys.";
    Long "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms" = "10000", Any, ReadOnly, Works:
        "Longest wait between two tries to fetch the OAuth provider's keys.";
    Long "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms" = "100", Any, ReadOnly, Works:
        "First wait between two tries to fetch the OAuth provider's keys.";
    String "sasl.oauthbearer.jwks.endpoint.url" = null, Any, ReadOnly, Works:
        "Where the OAuth provider's keys are found.";
    Class "sasl.oauthbearer.jwt.retriever.class" =
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever", Any,
        ReadOnly, BROKER_LOGIN:
        "Java class that fetches OAuth tokens; Ottla loads no Java classes.";
    Class "sasl.oauthbearer.jwt.validator.class" =
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", Any, ReadOnly, Works:
        "Java class that checks OAuth tokens; only those of Kafka itself are accepted.";
    String "sasl.oauthbearer.scope" = null, Any, ReadOnly, BROKER_LOGIN:
        "Scope that is asked for at the OAuth provider.";
    String "sasl.oauthbearer.scope.claim.name" = "scope", Any, ReadOnly, SCOPES:
        "Claim of an OAuth token that holds its scope.";
    String "sasl.oauthbearer.sub.claim.name" = "sub", Any, ReadOnly, Works:
        "Claim of an OAuth token that holds its subject.";
    String "sasl.oauthbearer.token.endpoint.url" = null, Any, ReadOnly, BROKER_LOGIN:
        "Where OAuth tokens are fetched.";
    Class "sasl.server.callback.handler.class" = null, Any, ReadOnly, Works:
        "Java class of SASL server callbacks; only those of Kafka itself are accepted.";
    Int "sasl.server.max.receive.size" = "524288", Any, ReadOnly, Works:
        "Largest token that is accepted during SASL authentication.";
    String "security.inter.broker.protocol" = "PLAINTEXT",
        OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly, Works:
        "Security protocol between brokers, if no listener is named for it.";
    String "security.providers" = null, Any, ReadOnly, JAVA:
        "Java security providers; Ottla loads no Java classes.";
    Boolean "ssl.allow.dn.changes" = "false", Any, ReadOnly, Works:
        "Whether a certificate that is replaced at run time may change its distinguished name.";
    Boolean "ssl.allow.san.changes" = "false", Any, ReadOnly, Works:
        "Whether a certificate that is replaced at run time may drop alternative names.";
    List "ssl.cipher.suites" = "", Any, PerBroker, Works:
        "TLS cipher suites that may be used; all if empty.";
    String "ssl.client.auth" = "none", OneOf(&["required", "requested", "none"]),
        PerBroker, Works:
        "Whether clients need a certificate; for SASL_SSL only with the prefix listener.name.NAME.";
    List "ssl.enabled.protocols" = "TLSv1.2,TLSv1.3", Any, PerBroker, Works:
        "TLS versions that may be used.";
    String "ssl.endpoint.identification.algorithm" = "https", Any, PerBroker, Works:
        "Whether other brokers' certificates must name their hosts: https, or empty for no check.";
    Class "ssl.engine.factory.class" = null, Any, PerBroker, Works:
        "Java class that makes TLS engines; only that of Kafka itself is accepted.";
    Password "ssl.key.password" = null, Any, PerBroker, Works:
        "Password of the private key, if it is not that of the key file.";
    String "ssl.keymanager.algorithm" = "SunX509", Any, PerBroker, JAVA_TLS:
        "Java's key manager algorithm.";
    Password "ssl.keystore.certificate.chain" = null, Any, PerBroker, Works:
        "The certificate chain in PEM format.";
    Password "ssl.keystore.key" = null, Any, PerBroker, Works:
        "The private key in PEM format.";
    String "ssl.keystore.location" = null, Any, PerBroker, Works:
        "File of the private key and its certificates. It is read again when it is replaced.";
    Password "ssl.keystore.password" = null, Any, PerBroker, Works:
        "Password of the key file.";
    String "ssl.keystore.type" = "JKS", Any, PerBroker, Works:
        "Format of the key file: PEM, PKCS12 or JKS. Among these, the content decides.";
    String "ssl.principal.mapping.rules" = "DEFAULT", Any, ReadOnly, Works:
        "Rules that turn a certificate's name into a principal.";
    String "ssl.protocol" = "TLSv1.3", Any, PerBroker, TLS_VERSIONS:
        "TLS version that is tried first.";
    String "ssl.provider" = null, Any, PerBroker, JAVA_TLS:
        "Java's TLS provider.";
    String "ssl.secure.random.implementation" = null, Any, PerBroker, JAVA_TLS:
        "Java's random generator for TLS.";
    String "ssl.trustmanager.algorithm" = "PKIX", Any, PerBroker, JAVA_TLS:
        "Java's trust manager algorithm.";
    Password "ssl.truststore.certificates" = null, Any, PerBroker, Works:
        "The trusted certificates in PEM format.";
    String "ssl.truststore.location" = null, Any, PerBroker, Works:
        "File of the trusted certificates. It is read again when it is replaced.";
    Password "ssl.truststore.password" = null, Any, PerBroker, Works:
        "Password of the file of trusted certificates.";
    String "ssl.truststore.type" = "JKS", Any, PerBroker, Works:
        "Format of the file of trusted certificates: PEM, PKCS12 or JKS.";
}
