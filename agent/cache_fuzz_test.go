package agent

import (
	"bytes"
	"encoding/base64"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// Even a cache that is sealed with the right key gives no roots or SVIDs unless the pinned key signed its bundle.
func FuzzCache(f *testing.F) {
	sealer, err := keys.ParseSealer(base64.StdEncoding.EncodeToString(make([]byte, 32)), "test")
	if err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{
		`{"update":"CgA=","entries":[{"chain":["AA=="],"key":"AA=="}]}`, `{"entries":[null]}`, `{}`,
	} {
		f.Add([]byte(seed))
	}
	domain, _ := trust.ParseDomain("td")
	verifier := client.New(client.Config{Domain: domain})
	file := filepath.Join(f.TempDir(), "cache")
	f.Fuzz(func(t *testing.T, plain []byte) {
		for _, data := range [][]byte{plain, sealer.Seal(plain, cacheContext)} {
			if err := os.WriteFile(file, data, 0o600); err != nil {
				t.Fatal(err)
			}
			var log bytes.Buffer
			c := &svidCache{sealer: sealer, file: &client.CacheFile{
				Path: file, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			}}
			if bundle, entries := c.load(verifier); bundle != nil || entries != nil || log.Len() == 0 {
				t.Errorf("got %v, %v and the log %q", bundle, entries, &log)
			}
		}
	})
}
