package document

import (
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// Recovered is what replicas need to know after the recovery from a stolen server.
type Recovered struct {
	Time time.Time `json:"time"`
	// SealingKeys are the replaced sealing keys, sealed. They authenticate nothing any more. They identify a replica's
	// files from before the recovery, and open the tainted keys in Kubernetes Secrets until a rotation replaces those.
	SealingKeys []byte `json:"sealingKeys"`
	// Logs are the public keys of the issuance logs that must not continue, and the pins of the stolen bundle keys.
	Logs []string `json:"logs,omitempty"`
}

// formerKeysContext is the associated data of Recovered.SealingKeys. It must never change.
const formerKeysContext = "sealing keys before a recovery"

// FormerKeys returns the text of the replaced sealing keys, or "" if r is nil.
func (r *Recovered) FormerKeys(s *keys.Sealer) (string, error) {
	if r == nil {
		return "", nil
	}
	text, err := s.Open(r.SealingKeys, formerKeysContext)
	return string(text), err
}

// SetFormerKeys stores the text of the replaced sealing keys.
func (r *Recovered) SetFormerKeys(text string, s *keys.Sealer) {
	r.SealingKeys = s.Seal([]byte(text), formerKeysContext)
}

// Reseal seals every secret of the document again, with the sealer's primary key.
func (d *Document) Reseal(sealer *keys.Sealer) error {
	for name, s := range d.Domains {
		line, err := trust.ParseDomain(name)
		for a := range s.Keyed() {
			if err == nil {
				err = a.Reseal(line, sealer)
			}
		}
		for _, r := range []**RequestedIssuer{&s.Requested, &s.RequestedNext} {
			if err == nil && *r != nil {
				*r, err = (*r).Resealed(line, sealer)
			}
		}
		for _, b := range s.bundleKeys() {
			if err == nil {
				b.Key, err = sealer.Reseal(b.Key, bundleKeyContext(line, b.Public))
			}
		}
		for i := 0; err == nil && i < len(s.JWTKeys); i++ {
			err = s.JWTKeys[i].Reseal(line, sealer)
		}
		if err == nil && s.Recovered != nil {
			s.Recovered.SealingKeys, err = sealer.Reseal(s.Recovered.SealingKeys, formerKeysContext)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
