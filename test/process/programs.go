package process

import (
	"path/filepath"
	"strings"
	"testing"
)

// StartChancery starts the command "server" or "agent" of a binary. The process is named after its config file.
func StartChancery(t testing.TB, binary, command, config string, flags ...string) *Process {
	t.Helper()
	return Start(t, Config{Name: nameOf(config), Path: binary, Args: append([]string{command, "-c", config}, flags...)})
}

// StartEnvoy starts an Envoy with one worker, in the directory of its bootstrap file. It logs warnings and errors.
func StartEnvoy(t testing.TB, binary, bootstrap string, flags ...string) *Process {
	t.Helper()
	args := append([]string{"-c", bootstrap, "--disable-hot-restart", "--concurrency", "1", "-l", "warn"}, flags...)
	return Start(t, Config{Name: "envoy-" + nameOf(bootstrap), Path: binary, Dir: filepath.Dir(bootstrap), Args: args})
}

func nameOf(file string) string { return strings.TrimSuffix(filepath.Base(file), filepath.Ext(file)) }
