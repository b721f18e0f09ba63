package sds

import (
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestVolumesLoseAWholeCRLOnlyAsTheLastResort(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	own := pkitest.New(t, "own", root)
	large := pkitest.New(t, "large sibling", root)
	quiet := pkitest.New(t, "quiet sibling", root)
	now := time.Now()
	crl := func(ca *pkitest.CA, entries int) []byte {
		list := &x509.RevocationList{Number: big.NewInt(1), NextUpdate: now.Add(time.Hour)}
		for i := range entries {
			list.RevokedCertificateEntries = append(list.RevokedCertificateEntries,
				x509.RevocationListEntry{SerialNumber: big.NewInt(int64(i + 1)), RevocationTime: now})
		}
		return pkitest.Must(x509.CreateRevocationList(rand.Reader, list, ca.Cert, ca.Key))
	}
	bundle := pkitest.Must(trust.NewBundle(pkitest.Must(trust.ParseDomain("td")), 1, []*x509.Certificate{root.Cert}))
	issuers := []*x509.Certificate{own.Cert, large.Cert, quiet.Cert}
	crls := pkitest.Must(trust.NewCRLs(bundle, [][]byte{crl(own, 6000), crl(large, 5000), crl(quiet, 1)}, issuers, now))
	before := crlVersion(crls)
	for i, entries := range []int{4000, 1000} {
		crls = pkitest.Must(crls.WithShorter(bundle, i+1, [][]byte{crl(own, entries)}, issuers, now))
	}
	if crlVersion(crls) == before {
		t.Error("volumes do not learn of shorter versions that arrive later")
	}

	room := int64(trust.MaxCRLBytes)
	longer := int64(0)
	for _, want := range []struct{ omitted, missing int64 }{{0, 0}, {2000, 0}, {5000, 0}, {5000, 1}} {
		got := fitCRLs(crls, room)
		fits := got.Size() <= room && got.LongerBytes == longer && got.Shortest == (want.missing > 0)
		if !fits || got.Omitted != want.omitted || got.Missing != want.missing || len(got.Crls) != 3-int(want.missing) {
			t.Fatalf("in %d bytes: %d omitted and %d missing, want %v", room, got.Omitted, got.Missing, want)
		}
		longer = got.Size()
		room = longer - 1
	}
	if got := fitCRLs(crls, 0); len(got.Crls) != 2 || !got.Shortest {
		t.Errorf("without any room, there are %d CRLs", len(got.Crls))
	}
	if got := fitCRLs(nil, 0); got.Size() > 0 || !got.Shortest {
		t.Errorf("without CRLs: %v", got)
	}
}

func TestOnlyTheDriversOwnStreamFetchesCRLs(t *testing.T) {
	authority := newCA(t, "example.org")
	view := View{Identities: []*trust.Identity{authority.identity("/web")}, Generation: 1,
		Bundles: []*trust.Bundle{authority.bundle().WithGeneration(1)}}
	a := start(t, withTable(newBox(&view), openTable(t, t.TempDir())))
	ordinary := a.fetchDetails(delivery.Header, "true")().GetReceipt()
	if ordinary == "" {
		t.Fatal("the response has no receipt")
	}
	for _, receipt := range []string{"unknown", ordinary} {
		_, err := delivery.NewDeliveryClient(a.conn).FetchCRLs(a.context(), &delivery.FetchCRLsRequest{Receipt: receipt})
		wantCode(t, err, codes.NotFound, "latest response")
	}
}
