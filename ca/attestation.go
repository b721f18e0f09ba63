package ca

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/chancery-project/chancery/ca/tbs"
)

// Attestation records how the holder of a certificate last authenticated with a token. It is copied on renewal by
// certificate, so that renewal can be refused once the token is too old or its pod or ServiceAccount is gone.
//
// It is stored as a description attribute in the non-critical subjectDirectoryAttributes extension. Both are standard,
// so no private OID is needed, and other validators ignore them:
//
//	chancery-attestation-v1:cluster=east&node=n1&pod=HEX&time=UNIX
type Attestation struct {
	Cluster string
	PodHash []byte // of the pod's UID, see csr.PodHash; empty for tokens not bound to a pod
	Node    string
	Time    time.Time // to the second
	// AccountUID is the UID of the ServiceAccount, for tokens that are not bound to a pod; empty if unknown.
	AccountUID string
	// Ancestry is the only field that a renewal by certificate changes. It is stored as from=STEPS.MARKS.
	Ancestry Ancestry
}

// MintedCluster is the Cluster of an SVID that an admin has minted. No cluster has this name, so no server renews it.
const MintedCluster = "@minted"

// IsMinted reports whether an admin has minted a certificate.
func IsMinted(c *x509.Certificate) bool {
	a, _ := AttestationOf(c)
	return a != nil && a.Cluster == MintedCluster
}

const attestationPrefix = "chancery-attestation-v1:"

func (a *Attestation) marshal() (string, error) {
	if !utf8.ValidString(a.Cluster) || !utf8.ValidString(a.Node) {
		return "", fmt.Errorf("encoding attestation: cluster %.80q or node %.80q is not UTF-8", a.Cluster, a.Node)
	}
	b := append(make([]byte, 0, 160), attestationPrefix...)
	for _, field := range [...][2]string{
		{"cluster=", a.Cluster}, {"node=", a.Node}, {"pod=", hex.EncodeToString(a.PodHash)}, {"account=", a.AccountUID},
		{"from=", a.Ancestry.String()},
	} {
		if field[1] != "" {
			b = append(append(append(b, field[0]...), url.QueryEscape(field[1])...), '&')
		}
	}
	return string(strconv.AppendInt(append(b, "time="...), a.Time.Unix(), 10)), nil
}

// AttestationOf returns the attestation in a certificate, or nil if it has none.
func AttestationOf(c *x509.Certificate) (*Attestation, error) {
	for _, e := range c.Extensions {
		var a *Attestation
		var err error
		switch {
		case e.Id.Equal(tbs.OIDDirectoryAttributes):
			a, err = parseAttestation(e.Value)
		case e.Id.Equal(tbs.OIDAttestation):
			a, err = parseLegacyAttestation(e.Value)
		}
		if err != nil {
			return nil, fmt.Errorf("attestation extension of certificate %x does not parse", c.SerialNumber.Bytes())
		}
		if a != nil {
			return a, nil
		}
	}
	return nil, nil
}

// parseAttestation reads subjectDirectoryAttributes. It returns nil for attributes that another CA wrote.
func parseAttestation(der []byte) (*Attestation, error) {
	var attributes []struct {
		Type   asn1.ObjectIdentifier
		Values []asn1.RawValue `asn1:"set"`
	}
	if err := unmarshalAll(der, &attributes); err != nil {
		return nil, err
	}
	for _, attribute := range attributes {
		if !attribute.Type.Equal(tbs.OIDDescription) || len(attribute.Values) != 1 {
			continue
		}
		query, ok := strings.CutPrefix(string(attribute.Values[0].Bytes), attestationPrefix)
		if !ok {
			continue
		}
		v, queryErr := url.ParseQuery(query)
		hash, hashErr := hex.DecodeString(v.Get("pod"))
		seconds, timeErr := strconv.ParseInt(v.Get("time"), 10, 64)
		ancestry, ancestryErr := parseAncestry(v.Get("from"))
		return &Attestation{
			Cluster: v.Get("cluster"), PodHash: hash, Node: v.Get("node"), Time: time.Unix(seconds, 0).UTC(),
			AccountUID: v.Get("account"), Ancestry: ancestry,
		}, errors.Join(queryErr, hashErr, timeErr, ancestryErr)
	}
	return nil, nil
}

// parseLegacyAttestation reads the private extension tbs.OIDAttestation.
func parseLegacyAttestation(der []byte) (*Attestation, error) {
	var a struct {
		Cluster string `asn1:"utf8"`
		PodHash []byte
		Node    string    `asn1:"utf8"`
		Time    time.Time `asn1:"generalized"`
	}
	err := unmarshalAll(der, &a)
	return &Attestation{Cluster: a.Cluster, PodHash: a.PodHash, Node: a.Node, Time: a.Time}, err
}

func unmarshalAll(der []byte, into any) error {
	rest, err := asn1.Unmarshal(der, into)
	if err == nil && len(rest) > 0 {
		return errors.New("trailing data")
	}
	return err
}
