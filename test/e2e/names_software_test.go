package e2e

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/process"
)

// software is PostgreSQL, nginx and OpenBao with the files of the identity /server, and their clients with those of
// /app. None of them knows SPIFFE.
type software struct {
	t       *testing.T
	dir     string // has the files that each identity has loaded, in server and app
	db      *pgtest.Cluster
	bao     *openbao
	nginx   *Process
	web     string // nginx's address
	reloads int
}

// load takes the files that `svid watch` has written for an identity, and returns when its programs use them.
func (s *software) load(name string) {
	t := s.t
	files := map[string]string{}
	check(t, os.MkdirAll(filepath.Join(s.dir, name), 0o700))
	for _, file := range []string{"svid.pem", "svid_key.pem", "bundle.pem"} {
		data, err := os.ReadFile(filepath.Join(s.dir, "watch-"+name, file))
		check(t, err)
		files[file] = string(data)
		writeFile(t, filepath.Join(s.dir, name, file), string(data), 0o600)
	}
	if name != "server" {
		return
	}
	s.reloads++
	files["pg_hba.conf"] = "local all all trust\nhostssl all all 127.0.0.1/32 cert\n"
	files["postgresql.auto.conf"] = fmt.Sprintf("ssl = on\nssl_cert_file = 'svid.pem'\nssl_key_file = 'svid_key.pem'\n"+
		"ssl_ca_file = 'bundle.pem'\ntest.reloads = %d\n", s.reloads)
	s.db.Write(t, files)
	s.db.Reload(t, "test.reloads", fmt.Sprint(s.reloads))
	s.bao.must(t, "auth/cert/certs/app",
		map[string]any{"certificate": files["bundle.pem"], "allowed_common_names": "app"}, nil)
	if s.nginx == nil {
		s.startNginx()
		return
	}
	check(t, syscall.Kill(s.nginx.PID(), syscall.SIGHUP))
	s.nginx.WaitFor(t, waitTimeout, "its old worker has exited", func() error {
		if strings.Count(s.nginx.Log(), "exited with code 0") < s.reloads-1 {
			return fmt.Errorf("not after reload %d", s.reloads)
		}
		return nil
	})
}

func (s *software) startNginx() {
	s.web = process.FreeAddr(s.t)
	writeFile(s.t, filepath.Join(s.dir, "nginx.conf"), fmt.Sprintf(`daemon off; user root; pid nginx.pid;
error_log stderr notice; events {}
http {
  access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {
    listen %s ssl; ssl_certificate server/svid.pem; ssl_certificate_key server/svid_key.pem;
    ssl_client_certificate server/bundle.pem; ssl_verify_client on; ssl_verify_depth 2;
    location / { return 200 "$ssl_client_verify $ssl_client_s_dn"; }
  }
}`, s.web), 0o600)
	s.nginx = StartProcess(s.t, ProcessConfig{
		Name: "nginx", Path: Tool(s.t, "nginx"), Dir: s.dir,
		Args: []string{"-p", s.dir, "-e", "stderr", "-c", filepath.Join(s.dir, "nginx.conf")},
	})
	s.nginx.WaitLog(s.t, waitTimeout, "start worker process ")
}

// run returns the output of a client, which has the files of /app in its directory.
func (s *software) run(program string, args ...string) string {
	cmd := exec.CommandContext(s.t.Context(), program, args...)
	cmd.Dir = filepath.Join(s.dir, "app")
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir}
	out, err := cmd.CombinedOutput()
	return fmt.Sprint(string(out), err)
}

func (s *software) psql(host, user string) string {
	return s.run(Tool(s.t, "postgresql"), "psql", "-wAtc", "SELECT 'user ' || current_user", fmt.Sprintf(
		"host=%s hostaddr=127.0.0.1 port=%d dbname=postgres user=%s sslmode=verify-full sslrootcert=bundle.pem "+
			"sslcert=svid.pem sslkey=svid_key.pem", host, s.db.Port, user))
}

func (s *software) curl(host string) string {
	return s.run("curl", "-sS", "--cacert", "bundle.pem", "--cert", "svid.pem", "--key", "svid_key.pem",
		"--connect-to", "::"+s.web, "https://"+host)
}

// login returns the common name with which OpenBao admits an identity, or its error.
func (s *software) login(name string) string {
	transport := s.bao.client.Transport.(*http.Transport).Clone()
	transport.TLSClientConfig.Certificates = []tls.Certificate{keyPair(s.t, filepath.Join(s.dir, name))}
	var resp struct {
		Auth struct{ Metadata map[string]string }
	}
	user := &openbao{address: s.bao.address, client: &http.Client{Transport: transport}}
	if err := user.call("POST", "auth/cert/login", struct{}{}, &resp); err != nil {
		return err.Error()
	}
	return "admitted " + resp.Auth.Metadata["common_name"]
}

func (s *software) accepts() {
	s.t.Helper()
	check(s.t, contains(s.psql("db.example.org", "app"), "user app\n"))
	check(s.t, contains(s.curl("web.example.org"), "SUCCESS CN=app"))
	check(s.t, contains(s.login("app"), "admitted app"))
}

// TestOrdinarySoftwareThroughARootRotation makes new connections to each program after every reload, and between them.
// None may fail.
func TestOrdinarySoftwareThroughARootRotation(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	root := authority(t, "unused root", p256(t), nil)
	s := &software{
		t: t, dir: t.TempDir(), db: pgtest.New(t), bao: startOpenBao(t, authority(t, "unused", p256(t), root), root),
	}
	s.db.Exec(t, "postgres", "CREATE ROLE app LOGIN", "CREATE ROLE other LOGIN")
	s.bao.must(t, "sys/auth/cert", map[string]any{"type": "cert"}, nil)
	a := joinMachineAgent(t, startMachineServer(t, serverYAML{}), "vm")
	file := filepath.Join(s.dir, "registrations.yaml")
	writeFile(t, file, fmt.Sprintf(`
- {spiffeId: /server, machine: vm, selectors: [uid:%d], dnsNames: [db.example.org, web.example.org]}
- {spiffeId: /app, machine: vm, selectors: [uid:%[1]d], commonName: app}`, os.Getuid()), 0o600)
	a.admin(t, "registration", "apply", "-f", file)

	// A writer's reload command returns when this goroutine has loaded its files.
	written := make(chan string)
	loaded := make(chan struct{})
	reloader := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		select {
		case written <- r.URL.Path[1:]:
		case <-t.Context().Done():
		}
		select {
		case <-loaded:
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(reloader.Close)
	reload := func(wait time.Duration) bool {
		select {
		case name := <-written:
			s.load(name)
			loaded <- struct{}{}
			return true
		case <-time.After(wait):
			return false
		}
	}
	for _, name := range []string{"server", "app"} {
		StartChancery(t, name, s.dir, "svid", "watch", "--socket", a.socket, "--id", "/"+name, "--write", "watch-"+name,
			"--reload-timeout", "5m", "--", "curl", "-sS", "--noproxy", "*", reloader.URL+"/"+name)
	}
	for _, file := range []string{"server/svid.pem", "app/svid.pem"} {
		for _, err := os.Stat(filepath.Join(s.dir, file)); err != nil; _, err = os.Stat(filepath.Join(s.dir, file)) {
			if !reload(waitTimeout) {
				t.Fatal("no files were written")
			}
		}
	}
	s.accepts()
	check(t, contains(s.psql("other.example.org", "app"), "does not match host name"))
	check(t, contains(s.psql("db.example.org", "other"), "certificate authentication failed"))
	check(t, contains(s.curl("other.example.org"), "exit status 60"))
	check(t, contains(s.login("server"), "400"))

	roots := func() string { data, _ := os.ReadFile(filepath.Join(s.dir, "server/bundle.pem")); return string(data) }
	old := roots()
	rounds := 0
	a.admin(t, "rotate", "start", "--root", "--now")
	for deadline := time.Now().Add(moveWait); strings.Contains(roots(), old); rounds++ {
		if time.Now().After(deadline) {
			t.Fatal(a.admin(t, "rotate", "status"))
		}
		reload(500 * time.Millisecond)
		s.accepts()
	}
	t.Logf("%d rounds, %d reloads of the servers", rounds, s.reloads)
}
