// Package installation is the harness for tests that run servers, agents and commands as processes. A test writes its
// own configs, so that its reader sees them:
//
//	in := installation.New(t)
//	in.Write(t, "server.yaml", config)
//	in.InitAuthority(t)
//	in.Start(t, "server", "server.yaml").WaitReady(t, metrics)
//	status := in.Admin(t, "status").Must()
//
// A process ends with the test that is passed to Start. Servers and agents inside the test's process come from
// test/simulation/world instead.
package installation

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// Installation is a directory with the files of servers and agents, and the binary that runs them. A copy shares the
// directory, and may have another binary, wrapper or environment.
type Installation struct {
	Dir, Binary string
	Wrapper     []string // a command that runs the binary, if any
	Env         []string // more variables for the binary
}

// New returns an empty installation of the program under test. It may build that program, so a test first asks for the
// tools whose lack would skip it.
func New(t testing.TB) Installation {
	t.Helper()
	process.SkipShort(t)
	return Installation{Dir: TempDir(t, "chancery"), Binary: testenv.Binary(t)}
}

// TempDir is like t.TempDir, but short enough for the path of a socket.
func TempDir(t testing.TB, prefix string) string {
	t.Helper()
	dir, err := os.MkdirTemp("", prefix)
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Path returns the path of a file in the installation.
func (in Installation) Path(name string) string { return filepath.Join(in.Dir, name) }

// Write writes a file, creates its parent directories, and returns its path.
func (in Installation) Write(t testing.TB, name, text string) string {
	t.Helper()
	path := in.Path(name)
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// WriteYAML is Write for a value.
func (in Installation) WriteYAML(t testing.TB, name string, value any) string {
	t.Helper()
	data, err := yaml.Marshal(value)
	check(t, err)
	return in.Write(t, name, string(data))
}

// WriteAtomically is Write for a file that a running process may read at any time.
func (in Installation) WriteAtomically(t testing.TB, name, text string) string {
	t.Helper()
	check(t, os.Rename(in.Write(t, name+".new", text), in.Path(name)))
	return in.Path(name)
}

// Read returns the text of a file.
func (in Installation) Read(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile(in.Path(name))
	check(t, err)
	return string(data)
}

// Command returns a command of the binary. It runs in the test's working directory, not in Dir.
func (in Installation) Command(t testing.TB, args ...string) process.Command {
	line := slices.Concat(in.Wrapper, []string{in.Binary}, args)
	c := process.NewCommand(t, line[0], line[1:]...)
	c.Env = append(os.Environ(), in.Env...)
	return c
}

// Admin returns a command with the config server.yaml.
func (in Installation) Admin(t testing.TB, args ...string) process.Command {
	return in.Command(t, slices.Concat(args, []string{"-c", in.Path("server.yaml")})...)
}

// InitAuthority creates the CA of server.yaml.
func (in Installation) InitAuthority(t testing.TB) {
	t.Helper()
	in.Admin(t, "authority", "init").Must()
}

// Start starts the command "server" or "agent" with a config file of the installation, and does not wait for it. The
// process is named after that file.
func (in Installation) Start(t testing.TB, command, config string, flags ...string) *process.Process {
	t.Helper()
	name := strings.ReplaceAll(strings.TrimSuffix(config, ".yaml"), "/", "-")
	return in.Command(t, append([]string{command, "-c", in.Path(config)}, flags...)...).Start(name)
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
