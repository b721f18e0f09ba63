package agent

import (
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/durable"
)

func TestFullCRLsAreCachedInTheirOwnFile(t *testing.T) {
	dir := t.TempDir()
	config := &CacheConfig{File: filepath.Join(dir, "cache"), KeyFile: filepath.Join(dir, "key")}
	c, err := openCache(&Settings{Config: Config{Cache: config}}, &node{pool: new(pool)}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	full := [][]byte{append(make([]byte, 1<<16), '\n')}
	c.setUpdate(&chanceryv1.SyncUpdate{Crls: [][]byte{{1}}, FullCrls: full})
	sum := c.fullSum
	if got, err := c.loadFull(sum); err != nil || !reflect.DeepEqual(got, full) {
		t.Errorf("read %d CRLs, %v", len(got), err)
	}
	if info, err := os.Stat(config.File); err != nil || info.Size() > 1<<10 {
		t.Errorf("the file that is written with each SVID: %v, %v", info, err)
	}
	c.setUpdate(&chanceryv1.SyncUpdate{Crls: [][]byte{{2}}})
	if _, err := c.loadFull(sum); err == nil {
		t.Error("a cache is accepted without its full CRLs")
	}
}

func TestADamagedCacheKeyStopsNoAgent(t *testing.T) {
	for _, content := range []string{"", "\x00\x00"} {
		dir := t.TempDir()
		t.Cleanup(durable.Prefixes{dir}.Close) // Retry starts a write, which must end before the directory is removed
		config := &CacheConfig{File: filepath.Join(dir, "cache"), KeyFile: filepath.Join(dir, "key")}
		must(0, os.WriteFile(config.KeyFile, []byte(content), 0o600))
		sealed := must(cacheSealer(config)).Seal([]byte("x"), cacheContext)
		_, lost := must(cacheSealer(config)).Open(sealed, cacheContext)
		kept := string(must(os.ReadFile(config.KeyFile))) == content
		reported := durable.Prefixes{dir}.Retry() != nil
		if want := content != ""; kept != want || reported != want || (lost != nil) != want {
			t.Errorf("%q: kept %t, reported %t, after a restart %v", content, kept, reported, lost)
		}
		must(0, os.Chmod(config.KeyFile, 0o666))
		if _, err := cacheSealer(config); err == nil {
			t.Error("a key that others can read is accepted")
		}
	}
}
