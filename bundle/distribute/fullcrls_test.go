package distribute

import (
	"testing"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/revocation"
)

func TestConfigMapGetsSmallCRLsOnlyIfItNeedsThem(t *testing.T) {
	sibling := []byte("sibling")
	small := []byte("small")
	for size, shrunk := range map[int]bool{configMapBytes - len(sibling): false, configMapBytes: true} {
		own := &revocation.Lists{CRLs: [][]byte{make([]byte, size)}, SmallCRLs: [][]byte{small}}
		all := siblings.Lists{CRLs: [][]byte{sibling, own.CRLs[0]}}
		got := forConfigMap(all, own).CRLs
		if string(got[0]) != "sibling" || (string(got[1]) == "small") != shrunk || len(all.CRLs[1]) != size {
			t.Errorf("a CRL of %d bytes became one of %d", size, len(got[1]))
		}
	}
}
