package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/server"
)

// load returns the document in a site's store. The server may be running.
func (s site) load() (data []byte, version uint64) {
	s.Helper()
	if s.has("state.db") {
		data, version, err := readDocument(s.Context(), s.Path("state.db"))
		check(s.T, err)
		return data, version
	}
	settings, err := server.Load(s.Path("server.yaml"), extensions.Server())
	check(s.T, err)
	stored, err := settings.Storage.OpenState(s.Context())
	check(s.T, err)
	defer stored.Store.Close()
	return stored.Data, stored.Document.Version
}

// document returns the stored document as text.
func (s site) document() string {
	s.Helper()
	data, _ := s.load()
	return string(data)
}

// awaitDocument waits until the stored document has the texts.
func (s site) awaitDocument(texts ...string) {
	s.Helper()
	s.eventually("the document", func() (string, error) {
		data, _, err := readDocument(s.Context(), s.Path("state.db"))
		return string(data), err
	}, texts...)
}

// valuesOf returns the fields of a stored document.
func (s site) valuesOf(data []byte) map[string]any {
	s.Helper()
	var envelope struct{ Document map[string]any }
	check(s.T, json.Unmarshal(data, &envelope))
	return envelope.Document
}

func (s site) storedFormat() int {
	s.Helper()
	data, _ := s.load()
	return int(s.valuesOf(data)["format"].(float64))
}

var (
	formatField   = regexp.MustCompile(`^\.format$`)
	migrationLine = regexp.MustCompile(`state format \d+ to \d+`)
)

// expectMigration checks that this tree decodes the stored document without a loss. It returns a check for after the
// first start: the store has the migrated format and its former defaults, and the audit log has one record of that.
func (s site) expectMigration() (verify func()) {
	s.Helper()
	data, version := s.load()
	before := s.valuesOf(data)
	from := s.storedFormat()
	sealer, err := keys.LoadSealer(s.Path("state.key"))
	check(s.T, err)
	decoded, err := document.Decode(data, version, sealer)
	check(s.T, err)
	encoded, err := decoded.Encode(sealer)
	check(s.T, err)
	check(s.T, holds("", s.valuesOf(encoded), before, formatField))
	audited, _ := os.ReadFile(s.Path("audit.jsonl")) // some fixtures omit it

	return func() {
		s.Helper()
		data, _ := s.load()
		after := s.valuesOf(data)
		s.equal("the stored format", fmt.Sprint(after["format"]), fmt.Sprint(max(from, migrate.Target)))
		for _, key := range []string{"derivedNames", "crossSigns"} {
			s.equal("the default "+key, fmt.Sprint(after[key]), fmt.Sprint(before[key]))
		}
		// Such a replica's longest lifetime is unknown, so the migration must store when its certificates have expired.
		if logs := fmt.Sprint(after["logs"]); from < 9 && !strings.Contains(logs, "until:") {
			s.Errorf("the replicas of format %d have no last expiry: %s", from, logs)
		}
		var want []string
		if from < migrate.Target {
			want = []string{fmt.Sprintf("state format %d to %d", from, migrate.Target)}
		}
		added, continued := strings.CutPrefix(s.read("audit.jsonl"), string(audited))
		if !continued {
			s.Error("the audit log has lost records")
		}
		s.equal("the audited migrations", fmt.Sprint(migrationLine.FindAllString(added, -1)), fmt.Sprint(want))
	}
}

// readDocument returns the document in a database, which a server may have open.
func readDocument(ctx context.Context, path string) (data []byte, version uint64, err error) {
	err = store.ReadCopy(ctx, path, func(s *store.SQLite) (err error) {
		data, version, err = s.Load(ctx)
		return err
	})
	return data, version, err
}
