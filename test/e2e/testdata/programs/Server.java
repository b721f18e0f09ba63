import java.io.*;
import java.net.*;
import java.nio.file.*;
import java.security.KeyStore;
import java.util.concurrent.Executors;
import javax.net.ssl.*;
import sun.misc.Signal;

// An HTTPS server that requires client certificates, and reloads the PKCS#12 stores in tls/ on SIGHUP.
// Arguments: the port, and "reload" or "keep" for what SIGHUP does with the trust store.
public class Server {
    static volatile SSLContext context;
    static TrustManager[] roots;

    static synchronized void load(boolean withRoots) {
        try {
            char[] password = Files.readString(Path.of("password")).strip().toCharArray();
            var keys = KeyManagerFactory.getInstance("PKIX");
            keys.init(KeyStore.getInstance(new File("tls/keystore.p12"), password), password);
            if (withRoots) {
                var trust = TrustManagerFactory.getInstance("PKIX");
                trust.init(KeyStore.getInstance(new File("tls/truststore.p12"), password));
                roots = trust.getTrustManagers();
            }
            var next = SSLContext.getInstance("TLS");
            next.init(keys.getKeyManagers(), roots, null);
            context = next;
        } catch (Exception e) {
            throw new IllegalStateException(e);
        }
    }

    public static void main(String[] args) throws Exception {
        load(true);
        Signal.handle(new Signal("HUP"), signal -> load(args[1].equals("reload")));
        var listener = new ServerSocket();
        listener.setReuseAddress(true);
        listener.bind(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])));
        Files.writeString(Path.of("pid"), String.valueOf(ProcessHandle.current().pid()));
        var threads = Executors.newCachedThreadPool();
        while (true) {
            var socket = listener.accept();
            threads.execute(() -> serve(socket));
        }
    }

    static void serve(Socket socket) {
        try (socket; var tls = (SSLSocket) context.getSocketFactory().createSocket(socket, null, true)) {
            tls.setNeedClientAuth(true);
            var request = new BufferedReader(new InputStreamReader(tls.getInputStream()));
            for (String line; (line = request.readLine()) != null; ) {
                if (line.isEmpty()) {
                    tls.getOutputStream().write("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok".getBytes());
                    return;
                }
            }
        } catch (IOException e) {
            System.err.println(e);
        }
    }
}
