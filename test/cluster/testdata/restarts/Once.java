import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Instant;
import java.util.Base64;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLServerSocket;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;

/**
 * Reads the Secret in /tls once. With "serve", it greets verified clients on port 8443. With "call HOST", it calls that
 * port without retries, and appends each result to /results/java.
 */
public final class Once {
    private static final int PORT = 8443;
    private static final int READY_PORT = 8080;
    private static final int PATIENCE = 30_000;
    private static final int PAUSE = 500;

    /** Is held during a request, so that the client stops only between two. */
    private static final Object CALLING = new Object();

    private final KeyManagerFactory keys = KeyManagerFactory.getInstance("SunX509");
    private final TrustManagerFactory roots = TrustManagerFactory.getInstance("PKIX");
    private boolean stopping;

    private Once() throws IOException, GeneralSecurityException {
        Path version = Path.of("/tls/..data").toRealPath();
        byte[] key = Base64.getMimeDecoder()
            .decode(Files.readString(version.resolve("tls.key")).replaceAll("-----[A-Z ]+-----", ""));
        KeyStore own = KeyStore.getInstance("JKS");
        own.load(null, null);
        own.setKeyEntry("own", KeyFactory.getInstance("EC").generatePrivate(new PKCS8EncodedKeySpec(key)),
            new char[0], read(version.resolve("tls.crt")));
        keys.init(own, new char[0]);
        KeyStore trusted = KeyStore.getInstance("JKS");
        trusted.load(null, null);
        for (Certificate root : read(version.resolve("ca.crt"))) {
            trusted.setCertificateEntry("root-" + trusted.size(), root);
        }
        roots.init(trusted);
    }

    public static void main(String[] args) throws Exception {
        if (args[0].equals("serve")) {
            new Once().serve();
        } else {
            new Once().keepCalling(args[1]);
        }
    }

    private static Certificate[] read(Path file) throws IOException, GeneralSecurityException {
        try (InputStream in = Files.newInputStream(file)) {
            return CertificateFactory.getInstance("X.509").generateCertificates(in).toArray(new Certificate[0]);
        }
    }

    /** Returns a context without sessions to resume. */
    private SSLContext context() throws GeneralSecurityException {
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), roots.getTrustManagers(), null);
        return context;
    }

    private void serve() throws IOException, GeneralSecurityException {
        SSLServerSocket listener = (SSLServerSocket) context().getServerSocketFactory().createServerSocket(PORT);
        listener.setNeedClientAuth(true);
        new Thread(Once::answerProbes).start();
        while (true) {
            try (Socket client = listener.accept()) {
                client.setSoTimeout(PATIENCE);
                client.getInputStream().read();
                client.getOutputStream().write("hello".getBytes(StandardCharsets.US_ASCII));
            } catch (IOException e) {
                System.err.println(e);
            }
        }
    }

    private static void answerProbes() {
        try (ServerSocket listener = new ServerSocket(READY_PORT)) {
            while (true) {
                listener.accept().close();
            }
        } catch (IOException e) {
            System.err.println(e);
        }
    }

    private void keepCalling(String host) throws IOException, InterruptedException {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            synchronized (CALLING) {
                stopping = true;
            }
        }));
        while (true) {
            synchronized (CALLING) {
                if (stopping) {
                    return;
                }
                Files.writeString(Path.of("/results/java"), call(host) + "\n",
                    StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            }
            Thread.sleep(PAUSE);
        }
    }

    private String call(String host) {
        try (Socket plain = new Socket()) {
            plain.connect(new InetSocketAddress(host, PORT), PATIENCE);
            plain.setSoTimeout(PATIENCE);
            SSLSocket socket = (SSLSocket) context().getSocketFactory().createSocket(plain, host, PORT, true);
            SSLParameters parameters = socket.getSSLParameters();
            parameters.setEndpointIdentificationAlgorithm("HTTPS");
            socket.setSSLParameters(parameters);
            socket.getOutputStream().write('?');
            String answer = new String(socket.getInputStream().readAllBytes(), StandardCharsets.US_ASCII);
            return answer.equals("hello") ? "ok" : Instant.now() + " lost: the answer is '" + answer + "'";
        } catch (IOException | GeneralSecurityException e) {
            return Instant.now() + " lost: " + e;
        }
    }
}
