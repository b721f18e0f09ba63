package replica

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/chancery-project/chancery/ca/document"
)

// markKeeper checks the replica's high-water mark file at the start, and then keeps it up to date. It has no lock of
// its own.
type markKeeper struct {
	config *Config
	marked uint64 // version that the mark has
	first  bool   // see Replica.First; not changed after Open
	unused bool   // no process of this replica has served yet, so the mark stays at version 0
}

// check returns an error if the document loaded at startup is older than the mark, or from another history.
// Otherwise it sets marked and first.
func (k *markKeeper) check(d *document.Document, data []byte) error {
	c := k.config
	if c.MarkFile == "" {
		return nil
	}
	m, err := readMark(c.MarkFile, c.Domain, c.Sealer)
	misnamed := err == nil && m.TrustDomain != c.Domain.String()
	// A mark with another trust domain's name is accepted only if the document is, or may descend from, the marked
	// version.
	hasMarked := func() bool {
		return d.Follows(m.Version, m.Hash) || (d.Version == m.Version && document.Hash(data) == m.Hash)
	}
	if misnamed && !hasMarked() {
		err = m.otherDomain(c.MarkFile, c.Domain)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return k.mayLack(d)
	case errors.Is(err, fs.ErrPermission): // the mark is intact, so it must not be removed
		return fmt.Errorf("%w; give the file to the server's user", err)
	case err != nil:
		return fmt.Errorf(
			"%w; it records the newest authority document that this replica has seen. Restore it; if it is lost, "+
				"remove the file and run `chancery replica forget %s` so that this replica registers again",
			err, c.Name)
	}
	const format = "the store has %s, but this replica has seen version %d, according to %s"
	switch {
	case d.Version < m.Version:
		return rolledBack(format, fmt.Sprintf("version %d", d.Version), m.Version, c.MarkFile)
	case d.Version == m.Version && document.Hash(data) != m.Hash:
		return rolledBack(format, fmt.Sprintf("a different version %d", d.Version), m.Version, c.MarkFile)
	case m.Version > 0 && d.Version > m.Version && !d.Follows(m.Version, m.Hash):
		return rolledBack(format, fmt.Sprintf("a version %d from a different history", d.Version), m.Version, c.MarkFile)
	}
	if !misnamed { // otherwise put corrects the name
		k.marked = m.Version
		k.first = m.Version == 0
	}
	return nil
}

// mayLack returns an error unless a missing mark file is harmless. It is for a replica that is new or was
// forgotten, and for the unnamed entry of a document that no server has registered in. Any other listed replica has
// written a mark.
func (k *markKeeper) mayLack(d *document.Document) error {
	c := k.config
	own := d.Own(c.Name, c.Issuance.Key)
	switch {
	case own == nil:
		k.first = true
		return nil
	case own.DeclaredDead != nil:
		return nil
	case own.Replica == "":
		c.Logger.Info("creating the high-water mark; older versions of the authority document are rejected from now on",
			"mark", c.MarkFile, "version", d.Version)
		return nil
	}
	return fmt.Errorf(
		"the high-water mark %s is missing for this replica, %s: a rollback of the authority document would "+
			"go undetected. Restore it; if it is lost, run `chancery replica forget %s` so that this replica "+
			"registers again", c.MarkFile, own.Replica, own.Replica)
}

// put writes the mark for a document and its stored form.
func (k *markKeeper) put(d *document.Document, data []byte) error {
	if k.config.MarkFile == "" || k.marked == d.Version {
		return nil
	}
	if k.unused {
		return WriteHighWaterMark(k.config.MarkFile, k.config.Domain, k.config.Sealer, Mark{})
	}
	if err := WriteHighWaterMark(k.config.MarkFile, k.config.Domain, k.config.Sealer,
		Mark{d.Version, document.Hash(data)}); err != nil {
		return err
	}
	k.marked = d.Version
	return nil
}
