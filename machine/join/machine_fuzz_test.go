package join

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

// A machine that loads can sign tokens that name it.
func FuzzLoad(f *testing.F) {
	good, _ := json.Marshal(storedMachine{
		Format: machineFormat, Name: "vm", UID: "1", ID: "spiffe://td/machine/vm", Servers: []string{"ca:8443"},
		Cluster: "machines", Key: make([]byte, ed25519.SeedSize),
	})
	f.Add(good)
	f.Add(bytes.Replace(good, []byte("AAAA"), nil, 1))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := os.WriteFile(filepath.Join(dir, machineFile), data, 0o600); err != nil {
			t.Fatal(err)
		}
		m, err := Load(dir)
		if err != nil {
			if bytes.Equal(data, good) {
				t.Fatal(err)
			}
			return
		}
		text, err := m.Token(t.Context())
		if err != nil || m.Name == "" || len(m.Servers) == 0 {
			t.Fatalf("machine %q with the servers %q: %v", m.Name, m.Servers, err)
		}
		if token, err := ParseToken(text); err == nil && token.Verify(m.key.Public().(ed25519.PublicKey)) != nil {
			t.Error("its token does not verify")
		}
	})
}
