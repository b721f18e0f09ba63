// Package attest stands in for what a machine proves its identity with: a TPM, which swtpm emulates, and EC2's metadata
// service. Neither touches a real one.
package attest

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-tpm/tpm2"
	"github.com/google/go-tpm/tpm2/transport"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TPM starts a new TPM, and returns its socket. It serves one connection at a time.
func TPM(t testing.TB) string {
	t.Helper()
	tool := process.Tool(t, "swtpm")
	dir := pkitest.Must(os.MkdirTemp("", "tpm")) // short enough for a socket
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "socket")
	process.Start(t, process.Config{Name: "swtpm", Path: tool, Args: []string{
		"socket", "--tpm2", "--tpmstate", "dir=" + dir, "--server", "type=unixio,path=" + socket,
		"--flags", "not-need-init,startup-clear",
	}}).WaitFor(t, process.Timeout, "its socket", func() error {
		conn, err := net.Dial("unix", socket)
		if err == nil {
			conn.Close()
		}
		return err
	})
	return socket
}

// Provision does what a manufacturer does: it stores the endorsement key, and a padded certificate for it.
func Provision(t testing.TB, socket string, manufacturer *pkitest.CA) {
	t.Helper()
	tpm := transport.FromReadWriteCloser(pkitest.Must(net.Dial("unix", socket)))
	defer tpm.Close()
	key := pkitest.Must(tpm2.CreatePrimary{
		PrimaryHandle: tpm2.TPMRHEndorsement, InPublic: tpm2.New2B(tpm2.RSAEKTemplate),
	}.Execute(tpm))
	pkitest.Must(tpm2.EvictControl{
		Auth: tpm2.TPMRHOwner, ObjectHandle: &tpm2.NamedHandle{Handle: key.ObjectHandle, Name: key.Name},
		PersistentHandle: 0x81010001,
	}.Execute(tpm))
	pkitest.Must(tpm2.FlushContext{FlushHandle: key.ObjectHandle}.Execute(tpm))

	public := pkitest.Must(tpm2.Pub(*pkitest.Must(key.OutPublic.Contents())))
	store(tpm, 0x01c00002, tpm2.TPMANV{OwnerWrite: true, AuthRead: true, NoDA: true},
		append(EndorsementCertificate(manufacturer, public), 0xff, 0xff, 0xff))
}

// Store defines an NV index, which must allow OwnerWrite, and fills it.
func Store(t testing.TB, socket string, handle tpm2.TPMHandle, attributes tpm2.TPMANV, data []byte) {
	t.Helper()
	tpm := transport.FromReadWriteCloser(pkitest.Must(net.Dial("unix", socket)))
	defer tpm.Close()
	store(tpm, handle, attributes, data)
}

func store(tpm transport.TPM, handle tpm2.TPMHandle, attributes tpm2.TPMANV, data []byte) {
	index := tpm2.TPMSNVPublic{
		NVIndex: handle, NameAlg: tpm2.TPMAlgSHA256, DataSize: uint16(len(data)), Attributes: attributes,
	}
	pkitest.Must(tpm2.NVDefineSpace{AuthHandle: tpm2.TPMRHOwner, PublicInfo: tpm2.New2B(index)}.Execute(tpm))
	name := pkitest.Must(tpm2.NVName(&index))
	offset := 0
	for part := range slices.Chunk(data, 512) {
		pkitest.Must(tpm2.NVWrite{
			AuthHandle: tpm2.TPMRHOwner, NVIndex: tpm2.NamedHandle{Handle: index.NVIndex, Name: *name},
			Data: tpm2.TPM2BMaxNVBuffer{Buffer: part}, Offset: uint16(offset),
		}.Execute(tpm))
		offset += len(part)
	}
}

// EndorsementCertificate returns a certificate in the TCG's profile, with serial 2a: it has no subject, and a critical
// subjectAltName with only a directory name.
func EndorsementCertificate(manufacturer *pkitest.CA, key any) []byte {
	model := pkix.RDNSequence{{{Type: asn1.ObjectIdentifier{2, 23, 133, 2, 2}, Value: "swtpm"}}}
	names := pkitest.Must(asn1.Marshal([]asn1.RawValue{
		{Class: asn1.ClassContextSpecific, Tag: 4, IsCompound: true, Bytes: pkitest.Must(asn1.Marshal(model))},
	}))
	return pkitest.Must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(0x2a), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageKeyEncipherment, UnknownExtKeyUsage: []asn1.ObjectIdentifier{{2, 23, 133, 8, 1}},
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 17}, Critical: true, Value: names}},
	}, manufacturer.Cert, key, manufacturer.Key))
}

// PadSerial returns a certificate with two excess zeros before its serial number. The issuer, whose key must be P-256,
// signs it again; without one it keeps its signature.
func PadSerial(der []byte, issuer *pkitest.CA) []byte {
	var c struct {
		TBS       []asn1.RawValue
		Algorithm asn1.RawValue
		Signature asn1.BitString
	}
	pkitest.Must(asn1.Unmarshal(der, &c))
	c.TBS[1] = asn1.RawValue{Tag: asn1.TagInteger, Bytes: append([]byte{0, 0}, c.TBS[1].Bytes...)}
	if issuer != nil {
		tbs := pkitest.Must(asn1.Marshal(c.TBS))
		signature := pkitest.Must(crypto.SignMessage(issuer.Key, rand.Reader, tbs, crypto.SHA256))
		c.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	}
	return pkitest.Must(asn1.Marshal(c))
}
