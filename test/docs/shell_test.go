package docs

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

const timeout = 3 * time.Minute

// prelude stops at the first failure. Warnings of status and doctor (exit code 2) are not failures: a dev server keeps
// its sealing key beside its state, and the machine's disk and clock vary.
const prelude = `set -euo pipefail
trap 'echo "failed: $BASH_COMMAND"' ERR
chancery() {
	local code=0
	echo "+ chancery $*" >&2
	"$CHANCERY_BIN" "$@" || code=$?
	case "$1 $code" in "status 2" | "doctor 2") return 0 ;; esac
	return $code
}
`

// offlineSetup creates the root that blocks in a new directory may use.
const offlineSetup = `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout root.key \
	-subj /CN=root -days 365 -addext keyUsage=critical,keyCertSign,cRLSign -out root.pem
`

func TestShellBlocks(t *testing.T) {
	t.Parallel()
	bin := binary(t)
	for _, p := range pages(t) {
		// A session is a run of blocks that share a directory and a shell.
		var sessions [][]block
		for _, b := range p.blocks {
			if b.skip != "" {
				continue
			}
			if len(sessions) == 0 || b.newDev || b.newDir || b.host != "" {
				sessions = append(sessions, nil)
			}
			sessions[len(sessions)-1] = append(sessions[len(sessions)-1], b)
		}
		for _, blocks := range sessions {
			t.Run(fmt.Sprintf("%s:%d", filepath.Base(p.path), blocks[0].line), func(t *testing.T) {
				t.Parallel()
				runSession(t, bin, blocks)
			})
		}
	}
}

func runSession(t *testing.T, bin string, blocks []block) {
	home, err := os.MkdirTemp("", "docs") // short enough for socket paths
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(home) })
	env := []string{"HOME=" + home, "PATH=" + os.Getenv("PATH"), "CHANCERY_BIN=" + bin}
	m := machine{t: t, bin: bin, dir: home, env: env}
	script := prelude
	if blocks[0].newDir {
		script += offlineSetup
	} else if blocks[0].host == "an installed" {
		if ttl := blocks[0].ttl; ttl != "" {
			script += "echo 'profile: {defaultTTL: " + ttl + "}' >>/etc/chancery/server.yaml\n"
		}
		script += installSteps(t)
	}
	for _, b := range blocks {
		if b.fails {
			b.script = fmt.Sprintf("if {\n%s}; then echo 'line %d did not fail'; exit 1; fi\n", b.script, b.line)
		}
		if b.output != "" {
			b.script = fmt.Sprintf("{\n%s} >%s/output-%d 2>&1\n", b.script, home, b.line)
		}
		script += b.script
	}
	if strings.Contains(script, "envoy -c ") {
		script = withEnvoy(t, script)
	}
	if strings.Contains(script, "grpcurl ") {
		script = onPath(process.Tool(t, "grpcurl/bin/grpcurl")) + script
	}
	if strings.Contains(script, "hello-server") {
		script = withExamples(t, script)
	}
	if blocks[0].host != "" {
		setup, commands := m.becomeHost()
		script = "set -e\n" + setup + commands.Replace(script)
	} else if blocks[0].newDir {
		m.write("jwks.json", string(tokentest.KeySet(t, "p256")))
		m.write("server.yaml", "trustDomain: cluster.local\nstate: {sqlite: state.db}\nauditLog: audit.jsonl\n"+
			"clusters: [{name: k8s, issuer: 'https://k8s.example', audiences: [chancery], jwksFile: jwks.json}]\n"+
			blocks[0].config+"\n")
	} else {
		listen := m.startDev(cmp.Or(blocks[0].ttl, "10s"), blocks[0].newDev)
		script = strings.ReplaceAll(script, "server: 127.0.0.1:8443", "server: "+listen)
		script = strings.ReplaceAll(script, "SERVER=127.0.0.1:8443", "SERVER="+listen)
	}
	if strings.Contains(script, "java -cp ") {
		script = m.withJava(script)
	}
	for _, program := range []string{"openssl", "jq", "curl", "python3"} {
		if strings.Contains(script, program+" ") {
			testenv.Program(t, program)
		}
	}
	shell := m.start("shell", "/bin/bash", "-c", script)
	select {
	case <-shell.Done():
	case <-time.After(timeout):
		t.Errorf("the blocks did not finish within %s", timeout)
	}
	if _, err := shell.Exited(); err != nil {
		t.Errorf("the blocks failed: %v", err)
	}
	for _, b := range blocks {
		if b.output != "" {
			checkOutput(t, b, home)
		}
	}
}

// machine is the environment in which a session runs.
type machine struct {
	t        *testing.T
	bin, dir string
	env      []string
}

func (m *machine) start(name, path string, args ...string) *process.Process {
	return process.Start(m.t, process.Config{Name: name, Path: path, Args: args, Dir: m.dir, Env: m.env})
}

func (m *machine) write(name, text string) {
	if err := os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

// startDev starts `chancery dev`. Short SVIDs let rotations finish quickly. Unless the reader was told to use it, its
// state directory stands in for that of a server, with server.yaml.
func (m *machine) startDev(ttl string, named bool) (listen string) {
	listen = process.FreeAddr(m.t)
	dev := m.start("dev", m.bin, "dev", "--svid-ttl="+ttl, "--listen", listen, "--metrics", process.FreeAddr(m.t))
	dev.WaitLog(m.t, timeout, "Ready after")
	if named {
		m.dir = m.t.TempDir()
	} else {
		m.dir = filepath.Join(m.dir, ".local", "state", "chancery-dev")
	}
	if err := os.Symlink(filepath.Join(process.Root(m.t), "deploy"), filepath.Join(m.dir, "deploy")); err != nil {
		m.t.Fatal(err)
	}
	return listen
}

// withEnvoy returns the script with Envoy on its PATH, and with a free port for each one from 18000 to 18999.
func withEnvoy(t *testing.T, script string) string {
	dir := t.TempDir()
	if err := os.Symlink(process.Tool(t, "envoy"), filepath.Join(dir, "envoy")); err != nil {
		t.Fatal(err)
	}
	free := map[string]string{}
	script = regexp.MustCompile(`\b18\d{3}\b`).ReplaceAllStringFunc(script, func(port string) string {
		if free[port] == "" {
			_, free[port], _ = strings.Cut(process.FreeAddr(t), ":")
		}
		return free[port]
	})
	return fmt.Sprintf("PATH=%q:$PATH\n", dir) + script
}

// onPath returns a command that puts a program's directory on the PATH.
func onPath(program string) string { return fmt.Sprintf("PATH=%q:$PATH\n", filepath.Dir(program)) }

// withJava gives the session the repository's examples and java-spiffe's jars. It returns the script with Java on its
// PATH, and with a free port.
func (m *machine) withJava(script string) string {
	jars := process.Tool(m.t, "java-spiffe") + ".jars"
	java := filepath.Join(filepath.Dir(jars), "jdk/bin/java") // java-spiffe installs it
	err := errors.Join(
		os.MkdirAll(filepath.Join(m.dir, "bin/java"), 0o700),
		os.Symlink(jars, filepath.Join(m.dir, "bin/java/lib")),
		os.Symlink(filepath.Join(process.Root(m.t), "examples"), filepath.Join(m.dir, "examples")),
	)
	if err != nil {
		m.t.Fatal(err)
	}
	address := strings.Replace(process.FreeAddr(m.t), ":", " ", 1)
	const startQuickly = "export JAVA_TOOL_OPTIONS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC'\n"
	return onPath(java) + startQuickly + strings.ReplaceAll(script, "127.0.0.1 8444", address)
}

func TestJavaExcerptIsFromTheExample(t *testing.T) {
	_, rest, found := strings.Cut(readFile(t, "docs/identities/use-an-identity.md"), "```java\n")
	excerpt, _, _ := strings.Cut(rest, "```")
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	if !found || !strings.Contains(words(readFile(t, "examples/java/HelloSpiffe.java")), words(excerpt)) {
		t.Errorf("HelloSpiffe.java lacks the page's excerpt:\n%s", excerpt)
	}
}
