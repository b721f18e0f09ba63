package document

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/internal/strictjson"
)

// A document's Format limits everything that the servers store, and a binary refuses a document whose Format it does
// not know. A change keeps it, unless an admin or the config raises it; see package replica.
//
// The previous release decodes strictly, so a new stored field needs the next format. So does a value that it would
// misread. Raise NewestFormat unless no release has it yet, and add a case to checkFormat.

// NewestFormat is the newest document format that this binary reads. A new installation starts with it.
const NewestFormat = 15

// FormatES384 is the first format whose JWT keys may be P-384. Earlier releases take every ECDSA key for an ES256 key,
// so they would publish it with the wrong algorithm, and fail to sign.
const FormatES384 = 15

// FormatRestarts is the first format with Rotation.Delivered, without which the servers restart no pods.
const FormatRestarts = 15

// FormatImportedIssuers is the first format with Import.Issuers.
const FormatImportedIssuers = 15

// checkFormat returns an error if the document has something that its Format does not allow.
func (d *Document) checkFormat() error {
	needs := func(what string, format int) error {
		return fmt.Errorf("%s needs state format %d, and the state has format %d; run `chancery state upgrade`",
			what, format, d.Format)
	}
	signedSecrets := func(l LogState) bool { return !l.SecretsUntil.IsZero() }
	if d.Format < FormatSecrets && slices.ContainsFunc(d.Logs, signedSecrets) {
		return needs("a certificate in a Secret", FormatSecrets)
	}
	if d.Format < FormatImportedIssuers && d.Imported != nil && len(d.Imported.Issuers) > 0 {
		return needs("a restore's list of issuers", FormatImportedIssuers)
	}
	signsSecrets := func(a Authority) bool { return a.State == StateSecrets }
	restartsPods := func(r PastRotation) bool { return !r.Delivered.IsZero() }
	for _, s := range d.Domains {
		switch {
		case d.Format < FormatES384 && slices.ContainsFunc(s.JWTKeys.Published(), isP384):
			return needs("an ES384 key", FormatES384)
		case d.Format < FormatSecrets && slices.ContainsFunc(s.Authorities, signsSecrets):
			return needs("an issuer of Secrets", FormatSecrets)
		case d.Format < FormatRestarts && slices.ContainsFunc(s.Past.with(s.Rotation), restartsPods):
			return needs("a rotation that restarts pods", FormatRestarts)
		}
	}
	return nil
}

func isP384(k JWTKey) bool {
	public, _ := x509.ParsePKIXPublicKey(k.Public)
	kt, _ := ca.TypeOf(public)
	return kt == ca.P384
}

// decodeAnyFormat decodes the JSON of a document.
func decodeAnyFormat(raw []byte) (*Document, error) {
	var stored struct{ Format int }
	err := json.Unmarshal(raw, &stored)
	d := new(Document)
	switch {
	case err != nil:
		return nil, fmt.Errorf("authority document: %w", err)
	case stored.Format > NewestFormat:
		return nil, fmt.Errorf("authority document has format %d; this binary supports up to %d: use a newer one. To "+
			"go back to this release, import an export from before `chancery state upgrade` into an empty store "+
			"(docs/install/upgrades.md#roll-back)", stored.Format, NewestFormat)
	case stored.Format < migrate.Target:
		d.MigratedFrom = stored.Format
		raw, err = migrate.Document(raw, stored.Format)
		if err != nil {
			return nil, fmt.Errorf("migrating the authority document from format %d: %w", stored.Format, err)
		}
	}
	if err := strictjson.Unmarshal(raw, d); err != nil {
		return nil, fmt.Errorf("authority document: %w", err)
	}
	return d, nil
}

// StoredFormat returns the format that the document has in the store.
func (d *Document) StoredFormat() int { return cmp.Or(d.MigratedFrom, d.Format) }
