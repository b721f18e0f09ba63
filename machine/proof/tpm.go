package proof

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/tpm"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxManufacturers limits the file of manufacturers' CAs, in bytes. That is room for several thousand.
const maxManufacturers = 8 << 20

var keyHash = regexp.MustCompile(`^[0-9a-f]{64}$`)

// TPMConfig admits machines by the endorsement keys of their TPMs.
type TPMConfig struct {
	// KeysFile lists the accepted keys, and is read for each enrollment. A line has the output of `chancery machine
	// ek-hash` and an optional label. Set this or `roots`.
	KeysFile string `json:"keysFile,omitempty"`
	// Roots is a PEM file with the root and intermediate CAs of TPM manufacturers, read for each enrollment. It needs
	// `claims`, since anyone can buy a TPM.
	Roots string `json:"roots,omitempty"`
	// Claims maps an attribute to its accepted values, in which * matches any text. All must match. The attributes are
	// ek (the key's hash), label (with `keysFile`), and issuer.cn and serial (with `roots`).
	Claims map[string]Patterns `json:"claims,omitempty"`
	// ID is the template for the path of the machine's SPIFFE ID, such as /host/{label}. Default: /machine/ and the
	// machine's name.
	ID string `json:"id,omitempty"`
	// Name is the template for the machine's name, such as {label}. Default: a name generated from the key.
	Name string `json:"name,omitempty"`
}

// Paths returns the fields that name files.
func (c *TPMConfig) Paths() []*string {
	return []*string{&c.KeysFile, &c.Roots}
}

// MACKey authenticates data with a key that all replicas share.
type MACKey interface {
	MAC(data []byte) []byte
	CheckMAC(data, mac []byte) bool
}

// Endorsement is what a machine sends about its TPM.
type Endorsement struct {
	Key   []byte   // DER SubjectPublicKeyInfo
	Chain [][]byte // DER, the key's certificate first; may be empty
}

// TPM verifies endorsement keys and their possession. It keeps no state between a challenge and its answer, because the
// challenge's secret is a MAC of the key, the binding and the time, which it can compute again. It is safe for
// concurrent use.
type TPM struct {
	config TPMConfig
	rules  rules
	parsed atomic.Pointer[manufacturers]
}

// manufacturers caches the parsed roots file, so that a request does not cost parsing hundreds of CAs.
type manufacturers struct {
	file []byte
	pool *x509.CertPool
}

// NewTPM validates the configuration. It reads no file; see CheckFiles.
func NewTPM(c TPMConfig) (*TPM, error) {
	switch {
	case (c.KeysFile == "") == (c.Roots == ""):
		return nil, errors.New("set exactly one of keysFile and roots")
	case c.Roots != "" && len(c.Claims) == 0:
		return nil, errors.New(`claims is missing, so anyone with a TPM of these manufacturers could enroll; ` +
			`if that is intended, write claims: {ek: "*"}`)
	}
	rules, err := newRules(withPlainSerials(c.Claims), c.ID, c.Name)
	if err != nil {
		return nil, err
	}
	t := &TPM{config: c, rules: rules}
	if c.Roots != "" {
		return t, rules.checkClaims("a certified key", []string{"ek", "issuer.cn", "serial"})
	}
	return t, rules.checkClaims("a listed key", []string{"ek", "label"})
}

// CheckFiles reports whether the keys or the roots can be read.
func (t *TPM) CheckFiles() (err error) {
	if t.config.Roots != "" {
		_, err = t.roots()
	} else {
		_, err = readFile(t.config.KeysFile, parseKeyList)
	}
	return err
}

// Challenge returns a secret that is encrypted to an accepted endorsement key, so that only that TPM can read it.
// Errors are of type *csr.Denial.
func (t *TPM) Challenge(e Endorsement, b Binding, mac MACKey, now time.Time) (tpm.Challenge, error) {
	key, _, err := t.accept(e, now)
	if err != nil {
		return tpm.Challenge{}, err
	}
	c, err := key.Challenge(b.message(now), mac.MAC(challengeText(key, b, now)))
	if err != nil {
		return c, refuse(ReasonEndorsement, "cannot encrypt to the endorsement key: %v", err)
	}
	return c, nil
}

// Activate runs on the machine. It has the TPM decrypt the secret of a challenge that was made for b at the time at.
func Activate(d *tpm.Device, c tpm.Challenge, b Binding, at time.Time) ([]byte, error) {
	return d.Activate(b.message(at), c)
}

// Verify checks the secret of a challenge that was made at the time at. Errors are of type *csr.Denial.
func (t *TPM) Verify(e Endorsement, b Binding, mac MACKey, secret []byte, at, now time.Time) (Result, error) {
	key, r, err := t.accept(e, now)
	if err != nil {
		return Result{}, err
	}
	challenge := challengeText(key, b, at)
	if !mac.CheckMAC(challenge, secret) {
		return Result{}, refuse(ReasonPossession, "the secret is not that of a challenge for this TPM and enrollment")
	}
	if now.Sub(at).Abs() >= possessionWindow {
		return Result{}, refuse(ReasonPossession, "the challenge was made at %s, and has expired", text.Time(at))
	}
	r.Subject = "tpm:" + key.Hash()
	r.Credential = "ek=" + key.Hash()
	r.Use = digest(challenge)
	r.Expires = at.Truncate(time.Second).Add(possessionWindow + time.Second)
	return r, nil
}

// challengeText returns the input of the MAC. Its prefix separates it from everything else that the key authenticates.
func challengeText(key *tpm.EndorsementKey, b Binding, at time.Time) []byte {
	return append([]byte("chancery tpm challenge v1\n"+key.Hash()+"\n"), b.message(at)...)
}

// accept checks that the method trusts a key, and applies its rules.
func (t *TPM) accept(e Endorsement, now time.Time) (*tpm.EndorsementKey, Result, error) {
	key, err := tpm.ParseEndorsementKey(e.Key)
	if err != nil {
		return nil, Result{}, refuse(ReasonEndorsement, "%v", err)
	}
	var all claims
	if t.config.Roots != "" {
		all, err = t.certified(key, e.Chain, now)
	} else {
		all, err = t.listed(key)
	}
	if err != nil {
		return nil, Result{}, err
	}
	all["ek"] = key.Hash()
	r, err := t.rules.apply(all)
	return key, r, err
}

// listed returns the claims of a key that is in the method's keysFile.
func (t *TPM) listed(key *tpm.EndorsementKey) (claims, error) {
	labels, err := readFile(t.config.KeysFile, parseKeyList)
	if err != nil {
		return nil, notReady(err)
	}
	switch label, ok := labels[key.Hash()]; {
	case !ok:
		return nil, refuse(ReasonEndorsement, "endorsement key %s is not in %s", key.Hash(), t.config.KeysFile)
	case label != "":
		return claims{"label": label}, nil
	}
	return claims{}, nil
}

// parseKeyList returns the labels of keys, by their hashes.
func parseKeyList(data []byte) (map[string]string, error) {
	content, err := infile.Text(data)
	if err != nil {
		return nil, err
	}
	labels := map[string]string{}
	n := 0
	for line := range strings.Lines(content) {
		n++
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		hash := strings.ToLower(fields[0])
		label := strings.Join(fields[1:], "")
		if len(fields) > 2 || !keyHash.MatchString(hash) {
			return nil, fmt.Errorf("line %d: expected 64 hexadecimal digits and an optional label", n)
		}
		if other, twice := labels[hash]; twice && other != label {
			return nil, fmt.Errorf("line %d: the key is already listed with another label", n)
		}
		labels[hash] = label
	}
	return labels, nil
}

// roots returns the manufacturers' CAs. It parses their file only if that has changed.
func (t *TPM) roots() (*x509.CertPool, error) {
	data, err := infile.Read(t.config.Roots, maxManufacturers)
	if err != nil {
		return nil, fmt.Errorf("roots: %w", err)
	}
	if last := t.parsed.Load(); last != nil && bytes.Equal(last.file, data) {
		return last.pool, nil
	}
	certs, err := tpm.ParseFile(data)
	if err != nil {
		return nil, fmt.Errorf("roots: %s: %w", t.config.Roots, err)
	}
	pool := pki.Pool(certs)
	t.parsed.Store(&manufacturers{data, pool})
	return pool, nil
}

// certified returns the claims of a key whose certificate chains to the method's roots.
func (t *TPM) certified(key *tpm.EndorsementKey, chain [][]byte, now time.Time) (claims, error) {
	roots, err := t.roots()
	if err != nil {
		return nil, notReady(err)
	}
	if len(chain) == 0 {
		return nil, refuse(ReasonEndorsement, "endorsement key %s has no certificate", key.Hash())
	}
	certs, err := parseChain(chain, tpm.ParseCertificate)
	if err != nil {
		return nil, withDetail(err, "list endorsement key %s in a method with keysFile instead", key.Hash())
	}
	if !key.CertifiedBy(certs[0]) {
		return nil, refuse(ReasonCertificate, "the certificate is not that of endorsement key %s", key.Hash())
	}
	if _, err := findPaths(certs, roots, x509.ExtKeyUsageAny, now); err != nil {
		linked := tpm.Chain(certs[0], certs[1:])
		return nil, withDetail(err, "the TPM's certificates lead to the issuer %.200q", linked[len(linked)-1].Issuer)
	}
	return claimsOf(certs[0]), nil
}

// withDetail adds to the detail of a denial, which the server logs.
func withDetail(err error, format string, args ...any) error {
	if d, ok := errors.AsType[*csr.Denial](err); ok {
		d.Detail += "; " + fmt.Sprintf(format, args...)
	}
	return err
}
