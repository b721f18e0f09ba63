import io.spiffe.provider.SpiffeSslContextFactory;
import io.spiffe.spiffeid.SpiffeId;
import io.spiffe.workloadapi.DefaultX509Source;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.Set;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLServerSocket;

/**
 * A server and client that use java-spiffe with its defaults. The arguments are the agent's socket, its own ID, its
 * peer's ID, its TLS port and its control port. A caller of the latter sends a port, and gets that server's answer.
 */
public final class SpiffePeer {
  private static final InetAddress LOOPBACK = InetAddress.getLoopbackAddress();

  private interface Handler {
    byte[] answer(Socket caller) throws IOException;
  }

  private SpiffePeer() { }

  public static void main(String[] args) throws Exception {
    var own = SpiffeId.parse(args[1]);
    var source = DefaultX509Source.newSource(DefaultX509Source.X509SourceOptions.builder()
        .spiffeSocketPath("unix://" + args[0])
        .svidPicker(all -> all.stream().filter(s -> s.getSpiffeId().equals(own)).findFirst().orElseThrow())
        .build());
    var context = SpiffeSslContextFactory.getSslContext(SpiffeSslContextFactory.SslContextOptions.builder()
        .x509Source(source)
        .acceptedSpiffeIdsSupplier(() -> Set.of(SpiffeId.parse(args[2])))
        .build());

    var factory = context.getServerSocketFactory();
    var server = (SSLServerSocket) factory.createServerSocket(Integer.parseInt(args[3]), 0, LOOPBACK);
    server.setNeedClientAuth(true);
    new Thread(() -> serve(server, caller -> "hello from Java".getBytes(StandardCharsets.UTF_8))).start();
    var control = new ServerSocket(Integer.parseInt(args[4]), 0, LOOPBACK);
    serve(control, caller -> call(context, new DataInputStream(caller.getInputStream()).readUnsignedShort()));
  }

  private static void serve(ServerSocket server, Handler handler) {
    while (true) {
      try (var caller = server.accept()) {
        caller.getOutputStream().write(handler.answer(caller));
      } catch (IOException e) {
        System.err.println(e);
      }
    }
  }

  private static byte[] call(SSLContext context, int port) {
    try (var server = context.getSocketFactory().createSocket(LOOPBACK, port)) {
      return server.getInputStream().readAllBytes();
    } catch (IOException e) {
      return e.toString().getBytes(StandardCharsets.UTF_8);
    }
  }
}
