// Package view forwards to sds.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package view

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/files"
	"github.com/chancery-project/chancery/trust"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
)

// Deprecated: NameDefault is not supported API.
const NameDefault = sds.NameDefault

// Deprecated: NameRoots is not supported API.
const NameRoots = sds.NameRoots

// Deprecated: NameAll is not supported API.
const NameAll = sds.NameAll

// Deprecated: PrefixService is not supported API.
const PrefixService = sds.PrefixService

// Deprecated: PrefixFileCert is not supported API.
const PrefixFileCert = sds.PrefixFileCert

// Deprecated: PrefixFileRoot is not supported API.
const PrefixFileRoot = sds.PrefixFileRoot

// Deprecated: Kind is not supported API.
type Kind = sds.Kind

// Deprecated: KindDefault is not supported API.
const KindDefault = sds.KindDefault

// Deprecated: KindIdentity is not supported API.
const KindIdentity = sds.KindIdentity

// Deprecated: KindRoots is not supported API.
const KindRoots = sds.KindRoots

// Deprecated: KindDomain is not supported API.
const KindDomain = sds.KindDomain

// Deprecated: KindAll is not supported API.
const KindAll = sds.KindAll

// Deprecated: KindService is not supported API.
const KindService = sds.KindService

// Deprecated: KindFileCert is not supported API.
const KindFileCert = sds.KindFileCert

// Deprecated: KindFileRoot is not supported API.
const KindFileRoot = sds.KindFileRoot

// Deprecated: KindOther is not supported API.
const KindOther = sds.KindOther

// Deprecated: KindOf is not supported API.
func KindOf(name string) Kind {
	return sds.KindOf(name)
}

// Deprecated: Standing is not supported API.
type Standing = sds.AnswerState

// Deprecated: Unknown is not supported API.
const Unknown = sds.AnswerUnknown

// Deprecated: Pending is not supported API.
const Pending = sds.AnswerPending

// Deprecated: Known is not supported API.
const Known = sds.AnswerKnown

// Deprecated: Answer is not supported API.
type Answer = sds.Answer

// Deprecated: IsService is not supported API.
func IsService(name string) (service string, ok bool) {
	return sds.IsService(name)
}

// Deprecated: AppendCRLs is not supported API.
func AppendCRLs(parts [][]byte, b *trust.Bundle) [][]byte {
	return sds.AppendCRLs(parts, b)
}

// Deprecated: FileRef is not supported API.
func FileRef(name string) (ref files.Ref, ok bool) {
	return sds.FileRef(name)
}

// Deprecated: NobodyVersion is not supported API.
const NobodyVersion = sds.NobodyVersion

// Deprecated: NobodyAnswer is not supported API.
var NobodyAnswer = sds.NobodyAnswer

// Deprecated: RawOf is not supported API.
func RawOf(certs []*x509.Certificate) [][]byte {
	return sds.RawOf(certs)
}

// Deprecated: View is not supported API.
type View = sds.View

// Deprecated: SVIDVersion is not supported API.
func SVIDVersion(v *View) string {
	return sds.SVIDVersion(v)
}

// Deprecated: SVIDResponse is not supported API.
func SVIDResponse(v *View) (*workload.X509SVIDResponse, error) {
	return sds.SVIDResponse(v)
}

// Deprecated: BundlesVersion is not supported API.
func BundlesVersion(v *View) string {
	return sds.BundlesVersion(v)
}

// Deprecated: BundlesResponse is not supported API.
func BundlesResponse(v *View) (*workload.X509BundlesResponse, error) {
	return sds.BundlesResponse(v)
}

// Deprecated: WorkloadName is not supported API.
func WorkloadName(id *trust.Identity) string {
	return sds.WorkloadName(id)
}

// Deprecated: WorkloadVersion is not supported API.
func WorkloadVersion(id *trust.Identity) string {
	return sds.WorkloadVersion(id)
}

// Deprecated: HasRoot is not supported API.
func HasRoot(b *trust.Bundle, id []byte) bool {
	return sds.HasRoot(b, id)
}

// Deprecated: StillWorks is not supported API.
func StillWorks(chain []*x509.Certificate, b *trust.Bundle, now time.Time) bool {
	return sds.StillWorks(chain, b, now)
}
