import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CRL;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;

/**
 * Mutual TLS with the files of {@code chancery svid watch --write DIR --format pkcs12}. See
 * docs/identities/use-an-identity.md#java.
 */
public final class Hello {
  private static final String USAGE =
      "Hello.java serve DIR HOST PORT CLIENT_ID...   greets these clients, and answers 403 to others\n"
          + "Hello.java call DIR HOST PORT SERVER_ID...    calls such a server every second, until a call fails\n"
          + "Before a migration, list each peer's ID in both trust domains.\n"
          + "CHANCERY_PKCS12_PASSWORD must have the stores' password.";
  private static final Integer URI_NAME = 6;
  private static final int TIMEOUT_MILLIS = 30_000;

  private final Path directory;
  private final char[] password;
  private Path loaded;
  private SSLContext context;
  private volatile Collection<? extends CRL> crls;

  private Hello(Path directory, String password) {
    this.directory = directory;
    this.password = password.strip().toCharArray();
  }

  /** Returns the context for a new connection. The link ..data leads to the newest complete set of files. */
  private synchronized SSLContext context() throws IOException, GeneralSecurityException {
    Path files = directory.resolve("..data").toRealPath();
    if (!files.equals(loaded)) {
      KeyManagerFactory keys = KeyManagerFactory.getInstance("PKIX");
      keys.init(KeyStore.getInstance(files.resolve("keystore.p12").toFile(), password), password);
      TrustManagerFactory roots = TrustManagerFactory.getInstance("PKIX");
      roots.init(KeyStore.getInstance(files.resolve("truststore.p12").toFile(), password));
      try (InputStream in = Files.newInputStream(files.resolve("crl.pem"))) {
        crls = CertificateFactory.getInstance("X.509").generateCRLs(in);
      }
      context = SSLContext.getInstance("TLS");
      context.init(keys.getKeyManagers(), roots.getTrustManagers(), null);
      loaded = files;
    }
    return context;
  }

  /** Verifies the peer, and returns its SPIFFE ID, which is its certificate's only URI. */
  private String handshake(SSLSocket tls) throws IOException, GeneralSecurityException {
    tls.setSoTimeout(TIMEOUT_MILLIS);
    tls.startHandshake();
    // Unlike Java's own revocation checker, this accepts a peer whose CA has no CRL.
    for (Certificate certificate : tls.getSession().getPeerCertificates()) {
      if (crls.stream().anyMatch(crl -> crl.isRevoked(certificate))) {
        throw new IOException("the peer's certificate is revoked");
      }
    }
    X509Certificate leaf = (X509Certificate) tls.getSession().getPeerCertificates()[0];
    Collection<List<?>> names = leaf.getSubjectAlternativeNames();
    List<?>[] uris =
        names == null ? new List<?>[0] : names.stream().filter(n -> URI_NAME.equals(n.get(0))).toArray(List<?>[]::new);
    if (uris.length != 1) {
      throw new IOException("the peer has no SPIFFE ID");
    }
    return (String) uris[0].get(1);
  }

  /** Returns the first line of an HTTP message, and skips its headers. */
  private static String readHead(BufferedReader in) throws IOException {
    String first = in.readLine();
    for (String line = first; !"".equals(line); line = in.readLine()) {
      if (line == null) {
        throw new IOException("the peer closed the connection");
      }
    }
    return first;
  }

  private void serve(String host, int port, List<String> allowed) throws IOException, GeneralSecurityException {
    context(); // fails now if there are no files
    try (ServerSocket listener = new ServerSocket(port, 0, InetAddress.getByName(host))) {
      while (true) {
        Socket socket = listener.accept();
        new Thread(() -> answer(socket, allowed)).start();
      }
    }
  }

  private void answer(Socket socket, List<String> allowed) {
    try (Socket plain = socket;
        SSLSocket tls = (SSLSocket) context().getSocketFactory().createSocket(plain, null, true)) {
      tls.setNeedClientAuth(true);
      String caller = handshake(tls);
      readHead(new BufferedReader(new InputStreamReader(tls.getInputStream(), UTF_8)));
      String rest = allowed.contains(caller) ? "200 OK\r\n\r\nHello, " + caller + "\n" : "403 Forbidden\r\n\r\n";
      tls.getOutputStream().write(("HTTP/1.0 " + rest).getBytes(UTF_8));
    } catch (IOException | GeneralSecurityException e) {
      System.err.println(e);
    }
  }

  private String call(String host, int port, List<String> expected) throws IOException, GeneralSecurityException {
    try (SSLSocket tls = (SSLSocket) context().getSocketFactory().createSocket(host, port)) {
      String server = handshake(tls);
      if (!expected.contains(server)) {
        throw new IOException("unexpected server " + server);
      }
      tls.getOutputStream().write("GET / HTTP/1.0\r\n\r\n".getBytes(UTF_8));
      BufferedReader in = new BufferedReader(new InputStreamReader(tls.getInputStream(), UTF_8));
      String status = readHead(in);
      if (!status.contains(" 200 ")) {
        throw new IOException("the server answered " + status);
      }
      return in.readLine();
    }
  }

  /** Runs the server or the client. */
  public static void main(String[] args) throws IOException, GeneralSecurityException, InterruptedException {
    String password = System.getenv("CHANCERY_PKCS12_PASSWORD");
    boolean serves = args.length >= 5 && args[0].equals("serve");
    boolean calls = args.length >= 5 && args[0].equals("call");
    if (password == null || !(serves || calls)) {
      System.err.println(USAGE);
      System.exit(1);
    }
    Hello hello = new Hello(Path.of(args[1]), password);
    int port = Integer.parseInt(args[3]);
    List<String> peers = List.of(args).subList(4, args.length);
    if (serves) {
      hello.serve(args[2], port, peers);
    } else {
      while (true) {
        System.out.println(hello.call(args[2], port, peers));
        Thread.sleep(1000);
      }
    }
  }
}
