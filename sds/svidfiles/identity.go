package svidfiles

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/internal/sys"
)

// Offer is what an agent offers to a writer, by the paths of the SPIFFE IDs. A migration does not change them.
type Offer struct {
	Paths      []string // those with an SVID, the default first; not empty
	Registered []string // those that registrations grant; nil if the agent does not tell
	Machine    string   // the machine's own identity, or ""
}

// writesKey reports whether the files have a private key or a token. A writer of tokens has the default format.
func (c Config) writesKey() bool {
	return slices.ContainsFunc(c.Formats, func(format string) bool { return format != FormatBundleMap })
}

// exposes reports whether writing an identity would let other users read the key of the machine itself.
func (c Config) exposes(o Offer, path string) bool {
	return path == o.Machine && c.writesKey() && c.Access.sharesKey()
}

// First returns the index of the identity that an empty directory gets. It fails unless the choice is obvious. A volume
// has no --id, so it gets the default identity.
func (c Config) First(o Offer) (int, error) {
	i := 0
	var err error
	switch {
	case c.Volume || !c.writesKey():
	case len(o.Registered) > 1:
		err = fmt.Errorf("several identities are registered for this process; pass --id with one of %s",
			strings.Join(o.Registered, ", "))
	case len(o.Registered) == 1:
		if i = slices.Index(o.Paths, o.Registered[0]); i < 0 {
			err = fmt.Errorf("the agent has no SVID for the registered identity %s; see its log", o.Registered[0])
		}
	case c.exposes(o, o.Paths[0]):
		err = fmt.Errorf("no registration matches this process, and a group does not get the key of the machine "+
			"itself by default; create a registration, or pass --id %s", o.Machine)
	}
	if err != nil {
		return 0, c.explain(err)
	}
	return i, nil
}

// ChoosesAfterReboot reports whether a reboot empties the directory, so that First decides about its key again.
func (c Config) ChoosesAfterReboot() bool {
	dir, _ := filepath.Abs(c.Dir)
	below := func(parent string) bool { return strings.HasPrefix(dir, filepath.Clean(parent)+"/") }
	disk, _ := sys.DiskOf(dir)
	return !c.Volume && c.writesKey() && (disk.InMemory || below("/run") || below(os.TempDir()))
}

// Choose returns the index of the identity that the directory may get: the one that its files have or, if it has no
// files, the result of First.
func (w *Writer) Choose(o Offer) (int, error) {
	if w.identity == "" {
		identity, err := w.settle(o)
		if err != nil {
			return 0, err
		}
		w.identity = identity
	}
	i := slices.Index(o.Paths, w.identity)
	remedy := "to change the identity, stop the writer and run it once with --id"
	if w.cfg.Volume {
		remedy = "to change the identity, delete the pod"
	}
	switch {
	case i < 0:
		return 0, w.explain(fmt.Errorf("the files have the identity %s, but the agent now offers only %s; %s",
			w.identity, strings.Join(o.Paths, ", "), remedy))
	case w.cfg.exposes(o, w.identity):
		return 0, w.explain(fmt.Errorf("the files have the identity of the machine itself, whose key a group does "+
			"not get by default; pass --id with one of %s", strings.Join(o.Paths, ", ")))
	}
	return i, nil
}

// settle returns the identity that a writer keeps from its start.
func (w *Writer) settle(o Offer) (string, error) {
	stored, hasKey, own := w.dir.identity(w.cfg.Password)
	i, undecided := w.cfg.First(o)
	remedy := "run the writer once with --id and one of " + strings.Join(o.Paths, ", ")
	switch {
	case !hasKey || (stored == "" && len(o.Paths) == 1):
		if undecided != nil {
			return "", undecided
		}
		return o.Paths[i], nil
	case stored == "":
		return "", w.explain(errors.New("cannot read the identity of the files, as after a change of the password " +
			"or the user; " + remedy))
	case !own && (undecided != nil || stored != o.Paths[i]):
		return "", w.explain(fmt.Errorf("the files have the identity %.255q, but another owner or group than this "+
			"writer gives them; %s", stored, remedy))
	}
	return stored, nil
}

// identity returns the path of the SPIFFE ID in the current set, or "" if it cannot be read. hasKey reports whether the
// set has, or may have, an SVID. own is false if another user could have made the set, or moved it here from another
// group's directory, to get that identity's key.
func (d *directory) identity(password string) (path string, hasKey, own bool) {
	set, err := d.current()
	if err != nil {
		return "", errors.Is(err, fs.ErrPermission), false
	}
	defer set.close()
	if info, err := set.file.Stat(); err == nil {
		id, known := sys.IDOf(info)
		sameGroup := d.access.gid < 0 || int(id.GID) == d.access.gid
		own = !known || (int(id.UID) == os.Geteuid() && sameGroup)
	}
	for _, name := range []string{chainFile, combinedFile, keyStoreFile, tokenFile} {
		if _, err := set.Lstat(name); err != nil {
			continue
		}
		hasKey = true
		data, _ := set.read(name, isRegular)
		if id := subjectOf(name, data, password); !id.IsZero() {
			return id.Path(), true, own
		}
	}
	return "", hasKey, own
}

// subjectOf returns the SPIFFE ID in a file, whose SVID may have expired. It is zero if the file is unreadable.
func subjectOf(name string, data []byte, password string) (id spiffeid.ID) {
	var leaf *x509.Certificate
	switch name {
	case tokenFile:
		var claims struct {
			Subject string `json:"sub"`
		}
		_ = oidc.UnverifiedClaims(string(data), &claims)
		id, _ = spiffeid.FromString(claims.Subject)
	case keyStoreFile:
		_, leaf, _, _ = pkcs12.DecodeChain(data, password)
	default:
		for block, rest := pem.Decode(data); block != nil && leaf == nil; block, rest = pem.Decode(rest) {
			leaf, _ = x509.ParseCertificate(block.Bytes) // the key may come first
		}
	}
	if leaf != nil {
		id, _ = x509svid.IDFromCert(leaf)
	}
	return id
}
