package tpm

import (
	"bytes"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"time"

	"github.com/google/go-tpm/tpm2"
	"github.com/google/go-tpm/tpm2/transport"
)

// DefaultDevice is the kernel's resource manager for the first TPM.
const DefaultDevice = "/dev/tpmrm0"

const (
	// The TCG's locations of the RSA 2048 endorsement key and its certificate.
	keyHandle        tpm2.TPMHandle = 0x81010001
	certificateIndex tpm2.TPMHandle = 0x01c00002
	// The TCG's range for the certificates of intermediate CAs, which Intel's TPMs use.
	firstChainIndex, lastChainIndex tpm2.TPMHandle = 0x01c00100, 0x01c001ff

	nvChunk = 512 // bytes that every TPM reads at once
	// socketTimeout bounds a command to an emulator. The kernel does so for a device.
	socketTimeout = time.Minute
)

// Device is an open TPM with its endorsement key loaded. It stores nothing in the TPM.
type Device struct {
	Key *EndorsementKey

	tpm transport.TPMCloser
	key tpm2.NamedHandle
}

// Open opens a TPM's character device, or the Unix socket of an emulator. Deriving the endorsement key can take a
// minute, unless the TPM has it stored.
func Open(path string) (*Device, error) {
	conn, err := connect(path)
	if err != nil {
		return nil, fmt.Errorf("opening the TPM: %w", err)
	}
	d := &Device{tpm: transport.FromReadWriteCloser(conn)}
	if err := d.loadKey(); err != nil {
		d.Close()
		return nil, fmt.Errorf("loading the RSA endorsement key of TPM %s: %w", path, err)
	}
	return d, nil
}

func connect(path string) (io.ReadWriteCloser, error) {
	switch info, err := os.Stat(path); {
	case err != nil:
		return nil, err
	case info.Mode()&fs.ModeCharDevice != 0:
		return os.OpenFile(path, os.O_RDWR, 0)
	case info.Mode()&fs.ModeSocket != 0:
		conn, err := net.DialTimeout("unix", path, socketTimeout)
		return emulator{conn}, err
	}
	return nil, fmt.Errorf("%s is neither a character device nor a socket", path)
}

// emulator is a connection whose commands time out.
type emulator struct{ net.Conn }

func (e emulator) Write(command []byte) (int, error) {
	if err := e.SetDeadline(time.Now().Add(socketTimeout)); err != nil {
		return 0, err
	}
	return e.Conn.Write(command)
}

// loadKey uses the endorsement key that the TPM has stored, if it follows the default template. Otherwise it has the
// TPM derive the key as a transient object, which Close unloads.
func (d *Device) loadKey() (err error) {
	if stored, err := (tpm2.ReadPublic{ObjectHandle: keyHandle}).Execute(d.tpm); err == nil {
		d.Key, err = standardKey(stored.OutPublic)
		if err == nil {
			d.key = tpm2.NamedHandle{Handle: keyHandle, Name: stored.Name}
			return nil
		}
	}
	made, err := tpm2.CreatePrimary{
		PrimaryHandle: tpm2.TPMRHEndorsement, InPublic: tpm2.New2B(tpm2.RSAEKTemplate),
	}.Execute(d.tpm)
	if err != nil {
		return err
	}
	d.key = tpm2.NamedHandle{Handle: made.ObjectHandle, Name: made.Name}
	d.Key, err = standardKey(made.OutPublic)
	return err
}

// standardKey accepts only a key of the TCG's default template, which the server assumes.
func standardKey(area tpm2.TPM2BPublic) (*EndorsementKey, error) {
	public, err := area.Contents()
	if err != nil {
		return nil, err
	}
	parsed, _ := tpm2.Pub(*public)
	if key, ok := parsed.(*rsa.PublicKey); ok {
		if k, err := endorsementKey(key); err == nil && bytes.Equal(tpm2.Marshal(k.public), tpm2.Marshal(*public)) {
			return k, nil
		}
	}
	return nil, errors.New("the key does not follow the default template")
}

// Certificate returns the DER of the endorsement key's certificate, or nil if the TPM stores none.
func (d *Device) Certificate() ([]byte, error) {
	data, err := d.readIndex(certificateIndex)
	blank := err == nil && !slices.ContainsFunc(data, func(b byte) bool { return b != 0 && b != 0xff })
	if blank || errors.Is(err, tpm2.TPMRCHandle) || errors.Is(err, tpm2.TPMRCNVUninitialized) {
		return nil, nil
	}
	var value asn1.RawValue
	if err == nil {
		_, err = asn1.Unmarshal(data, &value) // some TPMs pad it
	}
	if err != nil {
		return nil, fmt.Errorf("reading the TPM's endorsement certificate: %w", err)
	}
	return value.FullBytes, nil
}

// Intermediates returns the CA certificates that the TPM stores, for any of its keys. A certificate may continue in the
// next index. An index that the TPM refuses to read is skipped, because the server may not need it.
func (d *Device) Intermediates() ([]*x509.Certificate, error) {
	indices, err := d.chainIndices()
	if err != nil {
		return nil, fmt.Errorf("listing the TPM's NV indices: %w", err)
	}
	var all []byte
	for _, index := range indices {
		data, err := d.readIndex(index)
		if _, refused := errors.AsType[tpm2.TPMRC](err); err != nil && !refused {
			return nil, fmt.Errorf("reading the TPM's NV index %#08x: %w", uint32(index), err)
		}
		all = append(all, data...)
	}
	return CertificatesIn(all), nil
}

// chainIndices returns the defined indices in the range for intermediates, in ascending order.
func (d *Device) chainIndices() (indices []tpm2.TPMHandle, _ error) {
	for next := firstChainIndex; next <= lastChainIndex; {
		page, err := tpm2.GetCapability{
			Capability: tpm2.TPMCapHandles, Property: uint32(next), PropertyCount: uint32(lastChainIndex - next + 1),
		}.Execute(d.tpm)
		if err != nil {
			return nil, err
		}
		list, err := page.CapabilityData.Data.Handles()
		if err != nil {
			return nil, err
		}
		before := next
		for _, h := range list.Handle {
			if h >= next && h <= lastChainIndex {
				indices = append(indices, h)
				next = h + 1
			}
		}
		if !page.MoreData || next == before {
			break
		}
	}
	return indices, nil
}

// readIndex returns the contents of an NV index. It authorizes as the index itself, or as the owner if only the owner
// may read it.
func (d *Device) readIndex(handle tpm2.TPMHandle) (data []byte, _ error) {
	about, err := tpm2.NVReadPublic{NVIndex: handle}.Execute(d.tpm)
	if err != nil {
		return nil, err
	}
	public, err := about.NVPublic.Contents()
	if err != nil {
		return nil, err
	}
	index := tpm2.NamedHandle{Handle: handle, Name: about.NVName}
	reader := index
	if !public.Attributes.AuthRead && public.Attributes.OwnerRead {
		reader = tpm2.NamedHandle{Handle: tpm2.TPMRHOwner, Name: tpm2.HandleName(tpm2.TPMRHOwner)}
	}
	for at, size := 0, int(public.DataSize); at < size; at += nvChunk {
		part, err := tpm2.NVRead{
			AuthHandle: reader, NVIndex: index, Offset: uint16(at), Size: uint16(min(nvChunk, size-at)),
		}.Execute(d.tpm)
		if err != nil {
			return nil, err
		}
		data = append(data, part.Data.Buffer...)
	}
	return data, nil
}

// Activate returns the secret of a challenge that was made for this TPM and this binding.
func (d *Device) Activate(binding []byte, c Challenge) ([]byte, error) {
	public, sensitive := boundObject(binding)
	object, err := tpm2.LoadExternal{
		InPrivate: tpm2.New2B(sensitive), InPublic: tpm2.New2B(public), Hierarchy: tpm2.TPMRHNull,
	}.Execute(d.tpm)
	if err != nil {
		return nil, fmt.Errorf("loading the enrollment into the TPM: %w", err)
	}
	defer d.flush(object.ObjectHandle)
	session, closeSession, err := tpm2.PolicySession(d.tpm, tpm2.TPMAlgSHA256, 16)
	if err != nil {
		return nil, fmt.Errorf("starting a TPM session: %w", err)
	}
	defer closeSession()
	if _, err := (tpm2.PolicySecret{
		AuthHandle: tpm2.TPMRHEndorsement, PolicySession: session.Handle(), NonceTPM: session.NonceTPM(),
	}).Execute(d.tpm); err != nil {
		return nil, fmt.Errorf("using the TPM's endorsement hierarchy, which must have no password: %w", err)
	}
	activated, err := tpm2.ActivateCredential{
		ActivateHandle: tpm2.NamedHandle{Handle: object.ObjectHandle, Name: object.Name},
		KeyHandle:      tpm2.AuthHandle{Handle: d.key.Handle, Name: d.key.Name, Auth: session},
		CredentialBlob: tpm2.TPM2BIDObject{Buffer: c.CredentialBlob},
		Secret:         tpm2.TPM2BEncryptedSecret{Buffer: c.EncryptedSeed},
	}.Execute(d.tpm)
	if err != nil {
		return nil, fmt.Errorf("the TPM refused the server's challenge: %w", err)
	}
	return activated.CertInfo.Buffer, nil
}

// flush ignores errors: the resource manager also frees objects when the device is closed.
func (d *Device) flush(object tpm2.TPMHandle) {
	_, _ = tpm2.FlushContext{FlushHandle: object}.Execute(d.tpm)
}

// Close unloads the key and closes the TPM.
func (d *Device) Close() error {
	if d.key.Handle != 0 && d.key.Handle != keyHandle {
		d.flush(d.key.Handle)
	}
	return d.tpm.Close()
}
