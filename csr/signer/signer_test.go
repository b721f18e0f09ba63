package signer

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
)

func TestOneNamespaceCannotHideTheRefusalsOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "audit")
		log, err := audit.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		s := NewSigner(SignerConfig{Env: Env{Log: log}})
		refuse := func(namespace string) {
			p := Pod{Namespace: namespace, Annotations: map[string]string{"a": "b"}}
			if _, r := s.Pod(t.Context(), p); r == nil {
				t.Fatal("a request with annotations was signed")
			}
		}
		for range 2000 {
			refuse("noisy")
		}
		refuse("quiet")
		time.Sleep(2 * time.Minute)
		log.Close()
		text, _ := os.ReadFile(path)
		for want, n := range map[string]int{
			`"namespace":"noisy"`: 200, `"namespace":"quiet"`: 1,
			"1800 more refusals in the last minute, the first from namespace noisy": 1,
		} {
			if got := bytes.Count(text, []byte(want)); got != n {
				t.Errorf("%d records with %s, want %d", got, want, n)
			}
		}
	})
}
