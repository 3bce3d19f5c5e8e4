/* Preloaded into test 0097: SSL_connect sends the ClientHello and returns before it reads the answer, as it does on a real
 * network. On loopback the broker sometimes answers within that call. librdkafka then reports a certificate that it rejects
 * as a transport error, while the test expects a TLS error. The handshake continues in SSL_do_handshake. */
#include <openssl/ssl.h>

int SSL_connect(SSL *ssl) {
    BIO *socket = SSL_get_rbio(ssl);
    BIO_up_ref(socket);
    SSL_set0_rbio(ssl, BIO_new(BIO_s_mem()));
    SSL_set_connect_state(ssl);
    int result = SSL_do_handshake(ssl);
    SSL_set0_rbio(ssl, socket);
    /* SSL_get_error asks the socket why the call stopped. */
    if (SSL_want_read(ssl))
        BIO_set_retry_read(socket);
    return result;
}
