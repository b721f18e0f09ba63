package rotate

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestNewRootAsPeopleWriteIt(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	middle := pkitest.New(t, "middle", root)
	file := func(cas ...*pkitest.CA) string {
		path := filepath.Join(t.TempDir(), "root.pem")
		if err := os.WriteFile(path, []byte(pkitest.PEM(cas...)), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	digits := strings.Repeat("AB:", 31) + "AB"
	advice := "as sha256:" + strings.Repeat("ab", 32)
	for value, want := range map[string]string{
		"":                                       "is empty",
		digits:                                   advice,
		"sha256 Fingerprint=" + digits:           advice,
		"SHA256:" + digits:                       "",
		file(middle):                             "has no root",
		file(middle, root, root):                 "",
		file(root, pkitest.New(t, "other", nil)): "has 2 self-signed",
	} {
		var f NewRootFlag
		cmd := &cobra.Command{}
		f.Add(cmd)
		if err := cmd.Flags().Set("new-root", value); err != nil {
			t.Fatal(err)
		}
		err := f.Fill(&chanceryv1.StartRotationRequest{})
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got %v; want %q", value, err, want)
		}
	}
}
