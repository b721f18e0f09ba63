import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsExchange;
import com.sun.net.httpserver.HttpsParameters;
import com.sun.net.httpserver.HttpsServer;
import io.spiffe.provider.SpiffeSslContextFactory;
import io.spiffe.provider.SpiffeSslContextFactory.SslContextOptions;
import io.spiffe.spiffeid.SpiffeId;
import io.spiffe.workloadapi.DefaultX509Source;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import java.util.Set;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;

/** Mutual TLS with java-spiffe and the Workload API. See docs/identities/use-an-identity.md#java. */
public final class HelloSpiffe {
  private static final String USAGE =
      "HelloSpiffe.java serve HOST PORT CLIENT_ID...   greets these clients, and fails the handshakes of others\n"
          + "HelloSpiffe.java call HOST PORT SERVER_ID...    calls such a server once\n"
          + "SPIFFE_ENDPOINT_SOCKET must have the agent's socket, as unix:///PATH.";
  private static final Integer URI_NAME = 6;

  private HelloSpiffe() { }

  private static void serve(SSLContext context, String host, int port) throws IOException {
    var server = HttpsServer.create(new InetSocketAddress(host, port), 0);
    server.setHttpsConfigurator(new HttpsConfigurator(context) {
      @Override
      public void configure(HttpsParameters connection) {
        var parameters = context.getDefaultSSLParameters();
        parameters.setNeedClientAuth(true); // without this, any client may connect
        connection.setSSLParameters(parameters);
      }
    });
    server.createContext("/", exchange -> {
      try (exchange) {
        var leaf = (X509Certificate) ((HttpsExchange) exchange).getSSLSession().getPeerCertificates()[0];
        var uri = leaf.getSubjectAlternativeNames().stream().filter(name -> URI_NAME.equals(name.get(0))).findFirst();
        byte[] greeting = ("Hello, " + uri.orElseThrow().get(1) + "\n").getBytes(UTF_8);
        exchange.sendResponseHeaders(200, greeting.length);
        exchange.getResponseBody().write(greeting);
      } catch (CertificateException e) {
        throw new IOException(e);
      }
    });
    server.start();
    System.out.println("Listening");
  }

  private static void call(SSLContext context, String host, int port) throws Exception {
    var request = HttpRequest.newBuilder(new URI("https", null, host, port, "/", null, null)).build();
    try (var client = HttpClient.newBuilder().sslContext(context).build()) {
      System.out.print(client.send(request, HttpResponse.BodyHandlers.ofString()).body());
    }
  }

  /** Runs the server or the client. */
  public static void main(String[] args) throws Exception {
    if (args.length < 4 || !Set.of("serve", "call").contains(args[0])) {
      System.err.println(USAGE);
      System.exit(1);
    }
    int port = Integer.parseInt(args[2]);
    Set<SpiffeId> peers = Arrays.stream(args).skip(3).map(SpiffeId::parse).collect(Collectors.toSet());
    var source = DefaultX509Source.newSource();
    var context = SpiffeSslContextFactory.getSslContext(
        SslContextOptions.builder().x509Source(source).acceptedSpiffeIdsSupplier(() -> peers).build());
    if (args[0].equals("serve")) {
      serve(context, args[1], port);
    } else {
      try (source) {
        call(context, args[1], port);
      }
    }
  }
}
