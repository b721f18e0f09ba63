package pki

import (
	"crypto"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
)

const oidPSS, oidMGF1 = "1.2.840.113549.1.1.10", "1.2.840.113549.1.1.8"

// pssHashes is keyed by OID.
var pssHashes = map[string]crypto.Hash{
	"2.16.840.1.101.3.4.2.1": crypto.SHA256,
	"2.16.840.1.101.3.4.2.2": crypto.SHA384,
	"2.16.840.1.101.3.4.2.3": crypto.SHA512,
}

// PSSOf returns the parameters of a request that is signed with RSA-PSS and SHA-2 (RFC 4055 section 3.1), or nil. It is
// needed because crypto/x509 knows only a salt as long as the hash, whereas OpenSSL 3.0 takes the longest that fits.
func PSSOf(r *x509.CertificateRequest) *rsa.PSSOptions {
	var request struct {
		Info      asn1.RawValue
		Algorithm pkix.AlgorithmIdentifier
	}
	var p struct {
		Hash    pkix.AlgorithmIdentifier `asn1:"explicit,tag:0"`
		Mask    pkix.AlgorithmIdentifier `asn1:"explicit,tag:1"`
		Salt    int                      `asn1:"optional,explicit,tag:2,default:20"`
		Trailer int                      `asn1:"optional,explicit,tag:3,default:1"`
	}
	var maskHash pkix.AlgorithmIdentifier
	parsed := unmarshals(r.Raw, &request) && request.Algorithm.Algorithm.String() == oidPSS &&
		unmarshals(request.Algorithm.Parameters.FullBytes, &p) && unmarshals(p.Mask.Parameters.FullBytes, &maskHash)
	hash := pssHashes[p.Hash.Algorithm.String()]
	usualMask := p.Mask.Algorithm.String() == oidMGF1 && maskHash.Algorithm.Equal(p.Hash.Algorithm)
	saltFits := p.Salt >= 0 && p.Salt < len(r.Signature)
	if !parsed || hash == 0 || !usualMask || !saltFits || p.Trailer != 1 {
		return nil
	}
	return &rsa.PSSOptions{Hash: hash, SaltLength: p.Salt}
}

// CheckRequestSignature is r.CheckSignature, but accepts RSA-PSS with any length of salt.
func CheckRequestSignature(r *x509.CertificateRequest) error {
	key, isRSA := r.PublicKey.(*rsa.PublicKey)
	pss := PSSOf(r)
	if !isRSA || pss == nil {
		return r.CheckSignature()
	}
	h := pss.Hash.New()
	h.Write(r.RawTBSCertificateRequest)
	return rsa.VerifyPSS(key, pss.Hash, h.Sum(nil), r.Signature, pss)
}
