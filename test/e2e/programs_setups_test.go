package e2e

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// setup says how to run a program that knows nothing of SPIFFE, correctly or with a usual mistake.
type setup struct {
	name    string
	scheme  string // of its probe
	mistake string
	refusal string // how the status describes the effect of the mistake
	noCRLs  bool   // see withoutCRLs

	prepare func(*program)          // optional; runs before there are files
	flags   func(*program) []string // of the writer
	start   func(*program)
	reload  func(*program) // applies a corrected set-up; nil if that needs a restart
	request func(context.Context, *program, *clientFiles) error
}

const (
	unknownCA = `TLS alert "unknown certificate authority"`
	copiedCA  = "its CA file is a copy of bundle.pem"
)

var byPIDFile = []string{"--pid-file", "pid"}

// copiedRoots returns the name of the program's CA file. With the mistake copiedCA, that is a new copy of the roots.
func (p *program) copiedRoots() string {
	if !p.mistaken || p.mistake != copiedCA {
		return p.file("tls/bundle.pem")
	}
	check(p.t, os.WriteFile(p.file("ca.pem"), pkitest.Must(os.ReadFile(p.file("tls/bundle.pem"))), 0o644))
	return p.file("ca.pem")
}

// recipe returns the settings that the manual gives for a program, with the program's own files.
func (p *program) recipe(heading, language string) string {
	text := manual.Blocks(p.t, "identities/files.md", heading, language)[0]
	if p.noCRLs {
		text = crlSetting.ReplaceAllString(text, "")
	}
	return strings.NewReplacer("/run/tls/bundle.pem", p.copiedRoots(), "/run/tls", p.file("tls"),
		":8443", p.address(), " 8443", " "+p.address()).Replace(text)
}

var crlSetting = regexp.MustCompile(`(ssl_crl|crl-file|ssl_crl_file =|ssl-crl =) \S+`)

// withoutCRLs is the manual's variant for peers whose CA has no CRL.
func (how setup) withoutCRLs() setup {
	how.name += "-no-crls"
	how.noCRLs = true
	return how
}

var nginxSetup = setup{
	name: "nginx", mistake: copiedCA, refusal: "HTTP status 400", request: requestHTTP,
	flags: func(*program) []string { return byPIDFile },
	start: func(p *program) {
		configureNginx(p)
		p.launch(Tool(p.t, "nginx"), "-p", p.dir, "-e", "stderr", "-c", p.file("nginx.conf"))
	},
	reload: func(p *program) {
		configureNginx(p)
		check(p.t, p.process.Signal(syscall.SIGHUP))
	},
}

func configureNginx(p *program) {
	writeFile(p.t, p.file("nginx.conf"), fmt.Sprintf(`daemon off; user root; pid pid; events {}
http {
  access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {
    %s
    ssl_protocols TLSv1.2 TLSv1.3;
    location / { return 200 ok; }
  }
}`, p.recipe("nginx", "nginx")), 0o600)
}

// setHAProxyCertificate replaces the certificate through the runtime API, whose port is its argument.
const setHAProxyCertificate = `api() { exec 3<>"/dev/tcp/127.0.0.1/$0" && printf '%s\n\n' "$1" >&3 && cat <&3; }
api "set ssl cert tls/svid_combined.pem <<
$(<tls/svid_combined.pem)" && api 'commit ssl cert tls/svid_combined.pem' | grep Success`

var haproxySetup = setup{
	name: "haproxy", mistake: "the runtime API replaces only its certificate", refusal: unknownCA, request: requestHTTP,
	flags: func(p *program) []string {
		if p.mistaken {
			return []string{"--format", "combined", "--", "bash", "-c", setHAProxyCertificate, p.otherPort}
		}
		return []string{"--format", "combined", "--pid-file", "pid", "--signal", "USR2"}
	},
	start: func(p *program) {
		bind := strings.ReplaceAll(p.recipe("HAProxy", "text"), p.dir+"/", "") // as setHAProxyCertificate names it
		writeFile(p.t, p.file("haproxy.cfg"), fmt.Sprintf(`global
  maxconn 100
  stats socket 127.0.0.1:%s level admin
frontend web
  mode http
  timeout client 1m
  %s
  http-request return status 200 content-type text/plain string ok
`, p.otherPort, bind), 0o600)
		p.launch(Tool(p.t, "haproxy"), "haproxy", "-W", "-f", "haproxy.cfg", "-p", "pid")
	},
	reload: func(p *program) { check(p.t, p.process.Signal(syscall.SIGUSR2)) },
}

// etcd reads its certificate for each handshake, and its roots only when it starts.
var etcdSetup = setup{
	name: "etcd", mistake: "nothing restarts it", refusal: `TLS alert "bad certificate"`, request: requestHTTP,
	flags: func(p *program) []string {
		if p.mistaken {
			return nil
		}
		// The request stands for `systemctl restart etcd`.
		manager := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if err := p.restart(); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		}))
		p.t.Cleanup(manager.Close)
		return []string{"--", "sh", "-c", `cmp -s tls/bundle.pem loaded.pem ||
			{ curl -fsS --noproxy '*' "$0" && cp tls/bundle.pem loaded.pem; }`, manager.URL}
	},
	start: func(p *program) {
		url := "https://" + p.address()
		peers := "http://127.0.0.1:" + p.otherPort
		p.launch(Tool(p.t, "etcd"), "--data-dir", "data", "--listen-client-urls", url, "--advertise-client-urls", url,
			"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "default="+peers,
			"--cert-file", "tls/svid.pem", "--key-file", "tls/svid_key.pem",
			"--client-cert-auth", "--trusted-ca-file", "tls/bundle.pem")
	},
}

var postgresSetup = setup{
	name: "postgresql", scheme: "postgres://", mistake: copiedCA, refusal: unknownCA,
	prepare: func(p *program) {
		Tool(p.t, "postgresql")
		p.db = pgtest.New(p.t)
		p.db.Exec(p.t, "postgres", "CREATE ROLE client LOGIN", "CREATE ROLE thief LOGIN")
		p.port = strconv.Itoa(p.db.Port)
	},
	flags: func(p *program) []string {
		flags := []string{"--pid-file", filepath.Join(p.db.Socket, "data", "postmaster.pid")}
		if os.Getuid() == 0 { // PostgreSQL runs as another user
			group := pkitest.Must(os.Stat(p.db.Socket)).Sys().(*syscall.Stat_t).Gid
			flags = append(flags, "--group", fmt.Sprint(group))
		}
		return flags
	},
	start: configurePostgres, reload: configurePostgres,
	request: func(ctx context.Context, p *program, files *clientFiles) error {
		config, err := pgx.ParseConfig("host=127.0.0.1 dbname=postgres sslmode=require port=" + p.port)
		if err != nil || files.pair.Leaf == nil {
			return errors.Join(err, errors.New("no connection was tried"))
		}
		config.User = files.pair.Leaf.Subject.CommonName
		config.TLSConfig = files.config()
		conn, err := pgx.ConnectConfig(ctx, config)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		return conn.Ping(ctx)
	},
}

func configurePostgres(p *program) {
	p.db.Write(p.t, map[string]string{
		"pg_hba.conf":          "local all all trust\nhostssl all all 127.0.0.1/32 cert\n",
		"postgresql.auto.conf": p.recipe("PostgreSQL", "ini"),
	})
	p.db.Reload(p.t, "ssl_ca_file", p.copiedRoots())
}

// Redis reads all its TLS files again when any of their settings is set.
func reloadRedis(p *program) []string {
	return []string{
		Tool(p.t, "redis"), "redis-cli", "-e", "-s", "redis.sock", "CONFIG", "SET", "tls-cert-file", "tls/svid.pem",
	}
}

var redisSetup = setup{
	name: "redis", mistake: "nothing reloads it", refusal: unknownCA,
	flags: func(p *program) []string {
		if p.mistaken {
			return nil
		}
		return append([]string{"--"}, reloadRedis(p)...)
	},
	start: func(p *program) {
		p.launch(Tool(p.t, "redis"), "redis-server", "--bind", "127.0.0.1", "--port", "0", "--tls-port", p.port,
			"--unixsocket", "redis.sock", "--save", "", "--tls-cert-file", "tls/svid.pem",
			"--tls-key-file", "tls/svid_key.pem", "--tls-ca-cert-file", "tls/bundle.pem")
	},
	reload: func(p *program) { check(p.t, p.run(p.t.Context(), reloadRedis(p)...)) },
	request: func(ctx context.Context, p *program, files *clientFiles) error {
		conn, err := (&tls.Dialer{Config: files.config()}).DialContext(ctx, "tcp", p.address())
		if err != nil {
			return err
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		return pingRedis(conn)
	},
}

func pingRedis(conn io.ReadWriter) error {
	if _, err := io.WriteString(conn, "PING\r\n"); err != nil {
		return err
	}
	answer, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return err
	}
	return contains(answer, "+PONG")
}

// sourceArgs returns the arguments that run a server in testdata/programs.
func (p *program) sourceArgs(file string) []string {
	roots := "reload"
	if p.mistaken {
		roots = "keep"
	}
	return []string{filepath.Join(repoRoot(p.t), "test/e2e/testdata/programs", file), p.port, roots}
}

var nodeSetup = setup{
	name: "nodejs", mistake: "setSecureContext gets the roots that were read at the start",
	refusal: "it closed the connection without a TLS alert", request: requestHTTP,
	flags: func(*program) []string { return append([]string{"--format", "combined"}, byPIDFile...) },
	start: func(p *program) { p.launch(Tool(p.t, "nodejs"), p.sourceArgs("server.js")...) },
}

var smallJVM = []string{"-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"}

var javaSetup = setup{
	name: "java", mistake: "it reloads only its key store", refusal: `TLS alert "unknown certificate"`,
	request: requestHTTP,
	prepare: func(p *program) { writeFile(p.t, p.file("password"), "only-for-tests\n", 0o600) },
	flags: func(*program) []string {
		return append([]string{"--format", "pkcs12", "--password-file", "password"}, byPIDFile...)
	},
	start: func(p *program) {
		p.launch(Tool(p.t, "jdk/bin/java"), slices.Concat(smallJVM, p.sourceArgs("Server.java"))...)
	},
}

func mariadbStatement(p *program, statement string) []string {
	return []string{Tool(p.t, "mariadb"), "mariadb", "--no-defaults", "-S", p.file("db.sock"), "-uroot", "-e", statement}
}

// mariadbServer returns the arguments of a server or of its installer.
func mariadbServer(p *program, command string, more ...string) []string {
	args := []string{
		command, "--no-defaults", "--basedir=" + Tool(p.t, "mariadb") + "-packages/usr", "--datadir=" + p.file("data"),
		"--innodb-log-file-size=4M", "--innodb-buffer-pool-size=16M",
	}
	if os.Getuid() == 0 {
		args = append(args, "--user=root")
	}
	return append(args, more...)
}

var mariadbSetup = setup{
	name: "mariadb", scheme: "mysql://", mistake: "its reload flushes the privileges instead", refusal: unknownCA,
	prepare: func(p *program) {
		writeFile(p.t, p.file("init.sql"), "CREATE USER IF NOT EXISTS client REQUIRE X509;\n", 0o600)
		check(p.t, p.run(p.t.Context(), append([]string{Tool(p.t, "mariadb")}, mariadbServer(p, "mariadb-install-db",
			"--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve")...)...))
	},
	flags: func(p *program) []string {
		if p.mistaken {
			return append([]string{"--"}, mariadbStatement(p, "FLUSH PRIVILEGES")...)
		}
		return append([]string{"--"}, mariadbStatement(p, "FLUSH SSL")...)
	},
	start: func(p *program) {
		args := mariadbServer(p, "mariadbd", "--bind-address=127.0.0.1", "--port="+p.port,
			"--socket="+p.file("db.sock"), "--init-file="+p.file("init.sql"))
		for option := range strings.FieldsSeq(strings.ReplaceAll(p.recipe("MariaDB", "ini"), " = ", "=")) {
			args = append(args, "--"+option)
		}
		p.launch(Tool(p.t, "mariadb"), args...)
	},
	reload: func(p *program) { check(p.t, p.run(p.t.Context(), mariadbStatement(p, "FLUSH SSL")...)) },
	request: func(ctx context.Context, p *program, files *clientFiles) error {
		own := p.file(rand.Text()) // several clients may call at once
		err := errors.Join(os.WriteFile(own+".pem", files.combined, 0o600),
			os.WriteFile(own+"-roots.pem", files.roots, 0o600))
		if err != nil {
			return err
		}
		return p.run(ctx, Tool(p.t, "mariadb"), "mariadb", "--no-defaults", "--protocol=tcp", "-h127.0.0.1", "-P"+p.port,
			"-uclient", "--ssl-cert="+own+".pem", "--ssl-key="+own+".pem", "--ssl-ca="+own+"-roots.pem",
			"-e", "SELECT 1")
	},
}

// run runs a command in the program's directory.
func (p *program) run(ctx context.Context, command ...string) error {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = p.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// requestHTTP asks for etcd's /health. The other programs answer any path.
func requestHTTP(_ context.Context, p *program, files *clientFiles) error {
	_, err := files.get(p.address() + "/health")
	return err
}

// get requests HOST:PORT[/PATH] over a new connection with mutual TLS.
func (f *clientFiles) get(target string) ([]byte, error) {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: f.config()}
	return httpGet(&http.Client{Transport: transport, Timeout: loadTimeout}, "https://"+target)
}
