package join

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-tpm/tpm2"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/attest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestTheChainThatATPMSends(t *testing.T) {
	socket := attest.TPM(t)
	root := pkitest.New(t, "root", nil)
	rom := pkitest.New(t, "rom", root)
	kernel := pkitest.New(t, "kernel", rom)
	firmware := pkitest.New(t, "firmware", kernel)
	sent := func(file []byte) (key []byte, chain [][]byte) {
		t.Helper()
		path := ""
		if file != nil {
			path = tokentest.File(t, file)
		}
		opened, err := openTPM(socket, path)
		if err != nil {
			t.Fatal(err)
		}
		defer opened.Close()
		return opened.Endorsement().GetEndorsementKey(), opened.Endorsement().GetChain()
	}
	expect := func(name string, file []byte, want ...[]byte) {
		t.Helper()
		if _, got := sent(file); !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("%s: got %d certificates; want %d, in order", name, len(got), len(want))
		}
	}
	key, _ := sent(nil)
	leaf := attest.PadSerial(
		attest.EndorsementCertificate(firmware, pkitest.Must(x509.ParsePKIXPublicKey(key))), firmware)
	padded := func(data []byte, fill byte) []byte { return slices.Concat(data, bytes.Repeat([]byte{fill}, 300)) }
	own := tpm2.TPMANV{OwnerWrite: true, AuthRead: true, NoDA: true}
	attest.Store(t, socket, 0x01c00002, own, padded(leaf, 0xff))
	expect("no intermediates", nil, leaf)

	attest.Store(t, socket, 0x01c00100, own, []byte("\x30\x82\x01\x00 another vendor's format"))
	attest.Store(t, socket, 0x01c00101, tpm2.TPMANV{OwnerWrite: true, PolicyRead: true}, []byte("unreadable"))
	expect("other contents", nil, leaf)

	var stored []byte
	for i := range 10 { // the chains of other keys
		stored = append(stored, pkitest.New(t, fmt.Sprint("other ", i), root).Cert.Raw...)
	}
	next := tpm2.TPMHandle(0x01c00102)
	for part := range slices.Chunk(padded(slices.Concat(rom.Cert.Raw, stored, firmware.Cert.Raw), 0), 700) {
		attest.Store(t, socket, next, own, part)
		next++
	}
	attest.Store(t, socket, 0x01c001ff, tpm2.TPMANV{OwnerWrite: true, OwnerRead: true}, kernel.Cert.Raw)
	attest.Store(t, socket, 0x01c00200, own, root.Cert.Raw) // beyond the range
	all := [][]byte{leaf, firmware.Cert.Raw, kernel.Cert.Raw, rom.Cert.Raw}
	expect("several indices", nil, all...)

	for _, fill := range []byte{0, 0xff, 0x11} {
		expect("a padded file", padded(leaf, fill), all...)
	}
	ecc := attest.EndorsementCertificate(firmware, root.Key.Public())
	expect("a file with more", slices.Concat(root.Cert.Raw, ecc, leaf), append(all, root.Cert.Raw)...)
}

func TestAnUnusableEndorsementCertificateNamesKeysFile(t *testing.T) {
	der := bytes.Replace(pkitest.New(t, "a", nil).Cert.Raw, []byte("\xa0\x03\x02\x01\x02"),
		[]byte("\xa0\x03\x02\x01\x09"), 1)
	_, err := readCertificates(tokentest.File(t, der))
	if got := fmt.Sprint(err); !strings.Contains(got, "invalid version") || !strings.Contains(got, "keysFile") {
		t.Errorf("got %v", err)
	}
}
