//go:build pkcs11

package server

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/keys/keystest"
)

func TestSoftHSMRejectedPINPreventsRestarts(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	hsm := keystest.SoftHSM(t)
	config := t.TempDir() + "/server.yaml"
	check(os.WriteFile(config, fmt.Appendf(nil, `{trustDomain: example.org, listen: "127.0.0.1:0", metrics: "127.0.0.1:0",
  state: {sqlite: state.db}, auditLog: audit.jsonl, keys: {pkcs11: %q}}`, hsm.URI), 0o600))
	create := AuthorityCommand(nil)
	create.SetArgs([]string{"init", "-c", config})
	check(create.ExecuteContext(t.Context()))

	check(os.WriteFile(hsm.PINFile, []byte("00000000"), 0o600))
	serve := Command(nil)
	serve.SetArgs([]string{"-c", config})
	failure := serve.ExecuteContext(t.Context())
	unit, err := os.ReadFile("../../../deploy/systemd/chancery-server.service")
	check(err)
	exit, is := errors.AsType[*cli.ExitError](failure)
	if !is || !strings.Contains(string(unit), fmt.Sprintf("\nRestartPreventExitStatus=%d\n", exit.Code)) {
		t.Errorf("systemd would restart the server after: %v", failure)
	}
}
