package svidfiles

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/internal/sys"
)

// Choose returns the index of the identity that the directory may get: the one that its files have or, if it has no
// files, the first. It compares only paths, which a migration does not change. offered must not be empty.
func (w *Writer) Choose(offered []spiffeid.ID) (int, error) {
	paths := collect.Map(offered, spiffeid.ID.Path)
	remedy := "to change the identity, stop the writer and run it once with --id"
	if w.cfg.Volume {
		remedy = "to change the identity, delete the pod"
	}
	if w.identity == "" {
		stored, hasKey, own := w.dir.identity(w.cfg.Password)
		switch {
		case !hasKey || (stored == "" && len(paths) == 1):
			stored = paths[0]
		case stored == "":
			return 0, w.explain(fmt.Errorf("cannot read the identity of the files, as after a change of the "+
				"password or the user; run the writer once with --id and one of %s", strings.Join(paths, ", ")))
		case !own && stored != paths[0]:
			return 0, w.explain(fmt.Errorf("the files have the identity %.255q, but another owner or group than this "+
				"writer gives them; run it once with --id and one of %s", stored, strings.Join(paths, ", ")))
		}
		w.identity = stored
	}
	i := slices.Index(paths, w.identity)
	if i < 0 {
		return 0, w.explain(fmt.Errorf("the files have the identity %s, but the agent now offers only %s; %s",
			w.identity, strings.Join(paths, ", "), remedy))
	}
	return i, nil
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
