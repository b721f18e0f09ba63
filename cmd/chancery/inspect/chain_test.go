package inspect

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestChainIsChecked(t *testing.T) {
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) {
		s.MaxPathLen = 1
		s.NoSKI = true
	})
	middle := pkitest.New(t, "middle", root)
	blocks, err := decode([]byte(pkitest.PEM(pkitest.New(t, "issuer", middle), middle, root)))
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(blocks[0].Findings, ";"); !strings.Contains(got, "path length of 1") {
		t.Errorf("findings of the issuer: %s", got)
	}
	if len(blocks[1].Findings)+len(blocks[2].Findings) > 0 {
		t.Errorf("findings of the CAs above: %v, %v", blocks[1].Findings, blocks[2].Findings)
	}
	if got := strings.Join(blocks[2].Warnings, ";"); !strings.HasSuffix(got, "has no subject key identifier") {
		t.Errorf("warnings of the root: %s", got)
	}
}
