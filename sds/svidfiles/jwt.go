package svidfiles

import (
	"errors"
	"slices"
)

const (
	tokenFile  = "jwt_svid.token"
	keySetFile = "jwt_bundle.json"
)

// WriteJWT replaces the files with a JWT-SVID and a JWK Set, unless they already have this content. The token has no
// newline, because programs send the file as it is.
func (w *Writer) WriteJWT(token string, keySet []byte) error {
	files := []file{{name: tokenFile, data: []byte(token), secret: true}, {name: keySetFile, data: keySet}}
	if err := w.store(files); err != nil {
		return w.explain(err)
	}
	return nil
}

// checkKind fails if the files would replace a set of the other kind of SVID, which a program may be using.
func (d *directory) checkKind(files []file) error {
	jwt := slices.ContainsFunc(files, func(f file) bool { return f.name == tokenFile })
	other := tokenFile
	kind := "a JWT-SVID"
	if jwt {
		other = rootsFile
		kind = "an X.509-SVID"
	}
	if _, err := d.held.Stat(other); err == nil && d.isLink(other) {
		return errors.New("the directory holds " + kind + "; use one directory for each kind of SVID")
	}
	return nil
}
