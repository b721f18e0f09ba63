package volumes

// Driver is the name that pods give as csi.driver.
const Driver = "csi.chancery.dev"

// The attributes of a volume, and their values.
const (
	Files  = "files"
	PEM    = "pem"
	PKCS12 = "pkcs12"
	// Injection adds a volume of each of these kinds: Chancery's program, and a directory that the proxy can write.
	ProxyProgram = "proxy-program"
	ProxyState   = "proxy-state"

	CRL   = "crl"
	NoCRL = "none"
)

// DefaultMemory is the chart's memory limit of the driver.
const DefaultMemory = 256 << 20

// Heap returns the memory that the driver itself needs for a number of volumes with files.
func Heap(volumes int) int64 { return 40<<20 + int64(volumes)*256<<10 }

// CRLLimit returns the size that the CRLs may have in DER, so that a driver stays within its memory limit. withCRLs of
// its volumes each get a copy in PEM, and their files count against that limit. A volume has two sets of files after
// each update.
func CRLLimit(limit int64, volumes, withCRLs int) int64 {
	const sets, derPerLine, pemPerLine = 2, 48, 65
	return (limit - Heap(volumes)) / sets / int64(max(withCRLs, 1)) * derPerLine / pemPerLine
}

// Barrier names the injected volume that holds back a pod's own containers. The kubelet names it in their status.
const Barrier = "chancery-proxy-ready"
