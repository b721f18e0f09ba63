package ca

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/tbs"
)

func TestBackdateIsCappedByLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i, _, _ := newIssuer(t, CreateConfig{})
		time.Sleep(2 * time.Hour) // so that the issuer's own NotBefore is no bound
		for _, tc := range []struct {
			backdate         string
			ttl, chain, want time.Duration
		}{
			{"", time.Hour, time.Hour, time.Minute},
			{"", 10 * time.Minute, time.Hour, time.Minute},
			{"", time.Minute, time.Hour, 6 * time.Second},
			{"", time.Hour, 30 * time.Second, 3 * time.Second},
			{"1h", time.Hour, time.Hour, 6 * time.Minute},
			{"0s", time.Minute, time.Hour, 0},
		} {
			time.Sleep(time.Second - time.Duration(time.Now().Nanosecond())) // certificates have whole seconds
			now := time.Now()
			leaf, err := issue(t, i.Until(now.Add(tc.chain)), profile(t, ProfileConfig{Backdate: tc.backdate}), Request{
				ID: id(t, "spiffe://cluster.local/ns/a/sa/b"), PublicKey: publicKey(t, P256), TTL: tc.ttl,
			})
			if err != nil {
				t.Fatal(err)
			}
			if got := now.Sub(leaf.NotBefore); got != tc.want {
				t.Errorf("%+v: backdated by %s", tc, got)
			}
			if got := LeafLifetime(leaf.NotBefore, leaf.NotAfter); tc.backdate == "" && got != min(tc.ttl, tc.chain) {
				t.Errorf("%+v: lifetime estimated as %s", tc, got)
			}
		}
	})
}

func TestAttestationUsesStandardOIDs(t *testing.T) {
	i, _, _ := newIssuer(t, CreateConfig{})
	want := &Attestation{
		Cluster: "a&node=b %", Node: "n", PodHash: []byte{0, 255}, AccountUID: "1-2", Time: time.Unix(1e9, 0).UTC(),
	}
	leaf, err := issue(t, i, profile(t, ProfileConfig{}), Request{
		ID: id(t, "spiffe://cluster.local/ns/a/sa/b"), PublicKey: publicKey(t, P256), Attestation: want,
	})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := AttestationOf(leaf); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for _, e := range leaf.Extensions {
		if len(e.Id) != 4 || !e.Id[:3].Equal(asn1.ObjectIdentifier{2, 5, 29}) {
			t.Errorf("extension %s is not a standard one", e.Id)
		}
	}
}

func TestAttestationOf(t *testing.T) {
	described := func(text string) pkix.Extension {
		der, err := asn1.Marshal(pkix.AttributeTypeAndValue{
			Type: tbs.OIDDescription, Value: asn1.RawValue{Tag: asn1.TagSet, IsCompound: true,
				Bytes: append([]byte{asn1.TagUTF8String, byte(len(text))}, text...)},
		})
		if err != nil {
			t.Fatal(err)
		}
		return pkix.Extension{Id: tbs.OIDDirectoryAttributes, Value: append([]byte{0x30, byte(len(der))}, der...)}
	}
	legacy := []byte("\x30\x1a\x0c\x01c\x04\x01\x07\x0c\x01n\x18\x0f20010909014640Z")
	want := &Attestation{Cluster: "c", PodHash: []byte{7}, Node: "n", Time: time.Unix(1e9, 0).UTC()}
	for name, tc := range map[string]struct {
		extension pkix.Extension
		want      *Attestation
		fails     bool
	}{
		"current":          {described("chancery-attestation-v1:cluster=c&node=n&pod=07&time=1000000000"), want, false},
		"legacy":           {pkix.Extension{Id: tbs.OIDAttestation, Value: legacy}, want, false},
		"truncated legacy": {pkix.Extension{Id: tbs.OIDAttestation, Value: legacy[:9]}, nil, true},
		"of another CA":    {described("a web server"), nil, false},
		"no time":          {described("chancery-attestation-v1:cluster=c"), nil, true},
		"bad pod hash":     {described("chancery-attestation-v1:pod=x&time=1"), nil, true},
	} {
		cert := &x509.Certificate{SerialNumber: big.NewInt(1), Extensions: []pkix.Extension{tc.extension}}
		got, err := AttestationOf(cert)
		if (err != nil) != tc.fails || !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}
