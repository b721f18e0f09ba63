package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// StartEnvoy starts an Envoy with one worker, in the directory of its bootstrap file. It logs warnings and errors.
func StartEnvoy(t testing.TB, binary, bootstrap string, flags ...string) *Process {
	t.Helper()
	args := append([]string{"-c", bootstrap, "--disable-hot-restart", "--concurrency", "1", "-l", "warn"}, flags...)
	name := strings.TrimSuffix(filepath.Base(bootstrap), filepath.Ext(bootstrap))
	return Start(t, Config{Name: "envoy-" + name, Path: binary, Dir: filepath.Dir(bootstrap), Args: args})
}

// WaitReady waits until a server or an agent answers /readyz at its metrics address.
func (p *Process) WaitReady(t testing.TB, metrics string) {
	t.Helper()
	p.WaitHTTP(t, Timeout, "http://"+metrics+"/readyz")
}

// WaitAddresses waits until a server or an agent has written its addrFile, and returns the addresses by name.
func (p *Process) WaitAddresses(t testing.TB, file string) (addresses map[string]string) {
	t.Helper()
	p.WaitFor(t, Timeout, "writes its addresses to "+file, func() (err error) {
		addresses, err = ReadAddresses(file)
		return err
	})
	return addresses
}

// ReadAddresses reads an addrFile, which has lines such as "listen=HOST:PORT".
func ReadAddresses(file string) (map[string]string, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	addresses := map[string]string{}
	for line := range strings.Lines(string(data)) {
		if name, address, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
			addresses[name] = address
		}
	}
	if len(addresses) == 0 {
		return nil, fmt.Errorf("%s holds no address yet", file)
	}
	return addresses, nil
}
