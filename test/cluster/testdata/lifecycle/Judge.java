import io.spiffe.provider.SpiffeSslContextFactory;
import io.spiffe.spiffeid.SpiffeId;
import io.spiffe.workloadapi.DefaultX509Source;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLServerSocket;

/** Does the tasks serve, call and hold of judge/main.go with java-spiffe. The argument is the host to call. */
public final class Judge {
  private static final int PORT = 8443;
  private static final int PATIENCE_MILLIS = 30_000;
  private static final long PAUSE_NANOS = 1_000_000_000;

  private interface Task {
    void run(Socket server) throws IOException;
  }

  private Judge() { }

  public static void main(String[] args) throws Exception {
    var context = SpiffeSslContextFactory.getSslContext(SpiffeSslContextFactory.SslContextOptions.builder()
        .x509Source(DefaultX509Source.newSource())
        .acceptedSpiffeIdsSupplier(Judge::accepted)
        .build());
    var server = (SSLServerSocket) context.getServerSocketFactory().createServerSocket(PORT);
    server.setNeedClientAuth(true);
    new Thread(() -> repeat(context, args[0], "call", Judge::call)).start();
    new Thread(() -> repeat(context, args[0], "hold", Judge::hold)).start();
    while (true) {
      var caller = server.accept();
      new Thread(() -> answer(caller)).start();
    }
  }

  private static Set<SpiffeId> accepted() {
    try {
      return Files.readAllLines(Path.of("/accepted/ids")).stream().map(SpiffeId::parse).collect(Collectors.toSet());
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  private static void write(Socket peer, String text) throws IOException {
    peer.getOutputStream().write(text.getBytes(StandardCharsets.UTF_8));
  }

  private static void answer(Socket caller) {
    try (caller) {
      var request = new BufferedReader(new InputStreamReader(caller.getInputStream(), StandardCharsets.UTF_8));
      var stream = String.valueOf(request.readLine()).contains("/stream");
      write(caller, "HTTP/1.0 200 OK\r\n\r\nhello");
      while (stream) {
        LockSupport.parkNanos(PAUSE_NANOS);
        write(caller, ".");
      }
    } catch (IOException e) {
      System.err.println(e);
    }
  }

  private static void repeat(SSLContext context, String host, String name, Task task) {
    while (true) {
      try (var server = context.getSocketFactory().createSocket(host, PORT)) {
        server.setSoTimeout(PATIENCE_MILLIS);
        task.run(server);
      } catch (IOException e) {
        System.out.println("failed " + name + ": " + e);
      }
      LockSupport.parkNanos(PAUSE_NANOS);
    }
  }

  private static void call(Socket server) throws IOException {
    write(server, "GET / HTTP/1.0\r\n\r\n");
    var response = new String(server.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
    if (!response.endsWith("hello")) {
      throw new IOException("unexpected response: " + response);
    }
    System.out.println("ok call");
  }

  private static void hold(Socket server) throws IOException {
    write(server, "GET /stream HTTP/1.0\r\n\r\n");
    while (server.getInputStream().read(new byte[1024]) > 0) {
      System.out.println("ok hold");
    }
    throw new IOException("the connection was cut");
  }
}
