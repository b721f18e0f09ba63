import io.spiffe.provider.SpiffeSslContextFactory;
import io.spiffe.spiffeid.SpiffeId;
import io.spiffe.workloadapi.DefaultX509Source;
import io.spiffe.workloadapi.X509Source;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLServerSocket;

/** The peer that ../doc.go describes, with java-spiffe and its defaults. */
public record Peer(X509Source source, Path allowed) {
  private interface Handler {
    void handle(Socket caller) throws IOException, GeneralSecurityException;
  }

  public static void main(String[] args) throws Exception {
    var peer = new Peer(DefaultX509Source.newSource(), Path.of(args[0]));
    var factory = peer.newContext().getServerSocketFactory();
    var server = (SSLServerSocket) factory.createServerSocket(Integer.parseInt(args[1]));
    server.setNeedClientAuth(true);
    for (var route : List.of(args).subList(2, args.length)) {
      var parts = route.split(":");
      var listener = new ServerSocket(Integer.parseInt(parts[0]));
      new Thread(() -> serve(listener, caller -> peer.relay(caller, parts[1], Integer.parseInt(parts[2])))).start();
    }
    serve(server, caller -> caller.getInputStream().transferTo(caller.getOutputStream()));
  }

  private SSLContext newContext() throws GeneralSecurityException {
    return SpiffeSslContextFactory.getSslContext(SpiffeSslContextFactory.SslContextOptions.builder()
        .x509Source(source)
        .acceptedSpiffeIdsSupplier(this::allowedIds)
        .build());
  }

  private Set<SpiffeId> allowedIds() {
    try {
      return Files.readAllLines(allowed).stream().map(SpiffeId::parse).collect(Collectors.toSet());
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  private void relay(Socket caller, String host, int port) throws IOException, GeneralSecurityException {
    // A shared context would resume its sessions, and then validate no chain.
    try (var server = newContext().getSocketFactory().createSocket(host, port)) {
      var copied = true;
      while (copied) {
        copied = copyByte(caller, server) && copyByte(server, caller);
      }
    }
  }

  private static boolean copyByte(Socket from, Socket to) throws IOException {
    var data = from.getInputStream().readNBytes(1);
    to.getOutputStream().write(data);
    return data.length == 1;
  }

  private static void serve(ServerSocket listener, Handler handler) {
    try {
      while (true) {
        var caller = listener.accept();
        new Thread(() -> {
          try (caller) {
            handler.handle(caller);
          } catch (IOException | GeneralSecurityException e) {
            System.err.println(e);
          }
        }).start();
      }
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
