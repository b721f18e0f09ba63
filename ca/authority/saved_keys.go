package authority

import (
	"crypto"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// SavedKeys maintains the file that Config.SavedKeys names.
//
// A running server keeps signing when its plugged-in files are rejected or replaced. To do so after a restart too, each
// replica saves the plugged-in keys that sign, or are about to, in a sealed file of its own. The file is not part of
// the document, so no export has it.
type SavedKeys struct {
	config  Config
	replica *replica.Replica
	cache   *Issuers

	dirs sync.Map // by issuer ID, the directory that had its key

	mu      sync.Mutex // guards all below
	started bool       // the first call always writes, which also reseals the file
	ids     string     // the IDs and directories of the issuers in the file, joined; it detects a change
	err     error      // of the last attempt
}

// savedKey is an entry of the file Config.SavedKeys, which is a sealed JSON list.
type savedKey struct {
	Dir string `json:"dir"` // of the files that had the key
	Key string `json:"key"` // PKCS#8 in PEM

	signer crypto.Signer
}

// open caches the document's issuers whose keys were saved.
func (k *SavedKeys) open() error {
	doc := k.replica.Document()
	saved, err := k.config.usableSavedKeys(doc)
	for x, key := range saved {
		path, _ := x.Path() // worthSaving has parsed it
		use, failed := k.cache.withKey(doc, x, path, key.signer)
		if err = errors.Join(err, failed); failed == nil {
			k.keep(use, key.Dir)
		}
	}
	return err
}

// keep caches an issuer whose key came from a directory.
func (k *SavedKeys) keep(use KeyedIssuer, dir string) {
	k.dirs.Store(use.SKI(), dir)
	k.cache.Keep(use)
}

// save brings the file up to date, or removes it. A crash leaves the old or the new file, and the next start
// ignores the keys in it that the document does not need.
func (k *SavedKeys) save() {
	c := k.config
	if c.SavedKeys == "" {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	var toSave []savedKey
	ids := ""
	for _, x := range c.worthSaving(k.replica.Document()) {
		dir, plugged := k.dirs.Load(x.ID)
		if key := k.cache.heldKey(x); key != nil && plugged && savesFrom(c.Plugged, dir.(string)) {
			toSave = append(toSave, savedKey{Dir: dir.(string), signer: key})
			ids = ids + x.ID + dir.(string)
		}
	}
	if k.started && k.err == nil && ids == k.ids {
		return
	}
	err := k.write(toSave)
	if err != nil && k.err == nil {
		c.Logger.Error("cannot update the saved key of the plugged-in issuer; retrying", "reason", err.Error())
	}
	k.started = true
	k.ids = ids
	k.err = err
}

// write seals the keys into the file, or removes the file if there are none.
func (k *SavedKeys) write(toSave []savedKey) error {
	c := k.config
	if len(toSave) == 0 {
		return sys.IgnoreMissing(os.Remove(c.SavedKeys))
	}
	for i, key := range toSave {
		text, err := trust.EncodeKey(key.signer)
		if err != nil {
			return err
		}
		toSave[i].Key = string(text)
	}
	data, err := json.Marshal(toSave)
	if err != nil {
		return err
	}
	return durable.Replace(c.SavedKeys, c.Sealer.Seal(data, c.savedKeysContext()), 0o600)
}

// Err returns why the file that Config.SavedKeys names is out of date, or nil.
func (k *SavedKeys) Err() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.err
}

// savedKeysContext is the associated data of the file. Changing the text makes stored files unreadable.
func (c Config) savedKeysContext() string { return "plugged-in keys of " + c.Domain.String() }

// savesFrom reports whether p, or the previous files that it names, have the directory dir and let the server save its
// key. p may be nil.
func savesFrom(p *Plugged, dir string) bool {
	for ; p != nil && !p.ForgetKey; p = p.Previous {
		if p.Dir == dir {
			return true
		}
	}
	return false
}

// worthSaving returns the plugged-in issuers that may sign. It omits a tainted one: if the rotation that replaces it
// needs its key, the document has that.
func (c Config) worthSaving(doc *document.Document) (all []*document.Authority) {
	state := doc.OrEmpty(c.Domain)
	now := time.Now()
	for x := range state.Authorities.OfKind(document.KindIssuer) {
		if x.State == document.StateRetiring || x.HasKey() || x.Expired(now) {
			continue
		}
		root := state.Authorities.Get(document.KindRoot, x.RootID())
		tainted := x.Tainted != nil || (root != nil && root.Tainted != nil)
		if path, err := x.Path(); err == nil && !tainted && state.Taints().CheckUntainted(path...) == nil {
			all = append(all, x)
		}
	}
	return all
}

// HasSavedKey reports whether Open would find the key of a document's active issuer in SavedKeys.
func (c Config) HasSavedKey(doc *document.Document) bool {
	active, _ := doc.Active(c.Domain, document.KindIssuer)
	saved, _ := c.usableSavedKeys(doc)
	return saved[active].signer != nil
}

// usableSavedKeys returns the saved keys of the issuers that may sign, unless the config no longer names their
// directory.
func (c Config) usableSavedKeys(doc *document.Document) (map[*document.Authority]savedKey, error) {
	if c.SavedKeys == "" {
		return nil, nil
	}
	saved, err := c.readSavedKeys()
	if err != nil {
		return nil, err
	}
	usable := map[*document.Authority]savedKey{}
	for _, key := range saved {
		if !savesFrom(c.Plugged, key.Dir) {
			continue
		}
		key.signer, err = trust.ParseKey([]byte(key.Key))
		if err != nil {
			return nil, err
		}
		for _, x := range c.worthSaving(doc) {
			if cert, err := x.X509(); err == nil && trust.SameKey(cert.PublicKey, key.signer.Public()) {
				usable[x] = key
			}
		}
	}
	return usable, nil
}

func (c Config) readSavedKeys() (saved []savedKey, err error) {
	data, err := pki.ReadFile(c.SavedKeys)
	if errors.Is(err, fs.ErrNotExist) {
		return saved, nil
	} else if err == nil {
		data, err = c.Sealer.Open(data, c.savedKeysContext())
	}
	if err == nil {
		err = json.Unmarshal(data, &saved)
	}
	return saved, err
}
