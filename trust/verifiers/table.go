package verifiers

// Programs, as consumers name them.
const (
	Envoy    = "envoy"
	Istio    = "istio" // the sidecar: Istio's agent and its Envoy
	Ztunnel  = "ztunnel"
	Linkerd  = "linkerd"
	Go       = "go" // crypto/tls, which includes Chancery's agent and commands
	GoSPIFFE = "go-spiffe"
	OpenSSL  = "openssl"
	SPIRE    = "spire"

	// These have no row. They differ from an unknown program only for CrossCertificate.
	JavaSPIFFE = "java-spiffe"
	GRPCJava   = "grpc-java" // a guess from the user agent, because java-spiffe does not name itself
)

var programNames = map[string]string{
	Envoy: "Envoy", Istio: "Istio's sidecar", Ztunnel: "ztunnel", Linkerd: "Linkerd's proxy", Go: "Go",
	GoSPIFFE: "go-spiffe", OpenSSL: "OpenSSL", SPIRE: "SPIRE",
	JavaSPIFFE: "java-spiffe", GRPCJava: "a grpc-java client (probably java-spiffe)",
}

// A row is what one version of a program accepts. A feature in none of its sets is unknown.
type row struct {
	Verifier
	accepts, rejects Features
	configurable     Features // accepted only with the settings for ML-DSA leaves; see Verifier.Configured
	tested           Features // the cells that a test confirms on the real program; the others come from reading
}

// cas returns the features of key types as both root and issuer.
func cas(types ...string) Features { return Keys(Root, types...) | Keys(Issuer, types...) }

var (
	classical = cas("p256", "p384", "p521", "ed25519", "rsa") | Keys(Leaf, "p256", "rsa") | DNSConstraints
	shortRSA  = cas("rsa1024")
	mldsaCAs  = cas("mldsa44", "mldsa65", "mldsa87")
	mldsaLeaf = Keys(Leaf, "mldsa65", "mldsa87")
	p384Leaf  = Keys(Leaf, "p384")
	edLeaf    = Keys(Leaf, "ed25519")
	schemes   = RSAPSS | ECDSASHA512

	// listed are the features that the table has cells for.
	listed = classical | shortRSA | mldsaCAs | mldsaLeaf | p384Leaf | edLeaf | schemes | URIConstraints |
		NegativeSerial | IntermediateRoot

	anyEnvoy   = classical | shortRSA | p384Leaf | schemes | URIConstraints | NegativeSerial | IntermediateRoot
	anyGo      = classical | shortRSA | p384Leaf | edLeaf | schemes | URIConstraints | IntermediateRoot
	anyOpenSSL = classical | p384Leaf | edLeaf | schemes | URIConstraints | NegativeSerial
)

// table lists the versions of each program in ascending order. A row without a version applies to all of them.
var table = []row{
	{Verifier: Parse("envoy/1.36"), accepts: anyEnvoy, rejects: mldsaCAs | mldsaLeaf | edLeaf, tested: listed},
	{Verifier: Parse("envoy/1.40"), accepts: anyEnvoy | mldsaCAs, rejects: edLeaf, configurable: mldsaLeaf,
		tested: listed},
	// The sidecar reports no version, so it gets what both Envoy and Go accept in every version.
	{Verifier: Parse(Istio), accepts: anyEnvoy & anyGo, rejects: edLeaf},
	// From src/tls/lib.rs of ztunnel, which uses the default algorithms of rustls with aws-lc-rs. Those gained
	// ECDSASHA512 only recently.
	{Verifier: Parse(Ztunnel), accepts: classical | p384Leaf | edLeaf | RSAPSS | IntermediateRoot,
		rejects: shortRSA | mldsaCAs | mldsaLeaf | URIConstraints},
	// From SUPPORTED_SIG_ALGS in linkerd/rustls/src/crypto.rs of linkerd2-proxy. It signs only with P-256, and TLS 1.3
	// needs PSS for an RSA leaf.
	{Verifier: Parse(Linkerd), accepts: classical&^Keys(Leaf, "rsa") | p384Leaf | edLeaf | IntermediateRoot,
		rejects: shortRSA | mldsaCAs | mldsaLeaf | Keys(Leaf, "rsa") | schemes | URIConstraints},
	{Verifier: Parse("go/1.23"), accepts: anyGo, rejects: mldsaCAs | mldsaLeaf | NegativeSerial},
	{Verifier: Parse("go/1.26"), accepts: anyGo, rejects: mldsaCAs | mldsaLeaf | NegativeSerial},
	{Verifier: Parse("go/1.27"), accepts: anyGo | mldsaCAs | mldsaLeaf, rejects: NegativeSerial, tested: listed},
	// The library loads its own key, and leaves the rest to the version of Go that the program was built with.
	{Verifier: Parse("go-spiffe/2.9"), accepts: anyGo, rejects: mldsaLeaf,
		tested: Keys(Leaf, "p256", "p384", "ed25519", "rsa") | mldsaLeaf},
	// At security level 2, which is the default of Debian and of OpenSSL 3.5.
	{Verifier: Parse("openssl/3.0"), accepts: anyOpenSSL, rejects: shortRSA | mldsaCAs | mldsaLeaf | IntermediateRoot,
		tested: listed},
	{Verifier: Parse("openssl/3.5"), accepts: anyOpenSSL | mldsaCAs | mldsaLeaf, rejects: shortRSA | IntermediateRoot,
		tested: listed},
	// SPIRE reads roots from a SPIFFE bundle. What its workloads accept below the root depends on their programs, so
	// those cells are what every version of Go accepts.
	{Verifier: Parse("spire/1.13"), accepts: anyGo, rejects: Keys(Root, "mldsa44", "mldsa65", "mldsa87")},
	{Verifier: Parse("spire/1.17"), accepts: anyGo | Keys(Root, "mldsa44", "mldsa65", "mldsa87"),
		tested: Keys(Root, "p256", "p384", "p521", "ed25519", "rsa", "rsa1024", "mldsa44", "mldsa65", "mldsa87")},
}

// PostQuantum are the ML-DSA features.
var PostQuantum = mldsaCAs | mldsaLeaf

// Universal are the features that every verifier in the table accepts. Unknown programs are assumed to accept them.
var Universal = func() Features {
	f := listed
	for _, r := range table {
		f &= r.accepts
	}
	return f &^ cas("p521", "ed25519") // FIPS builds and many other TLS libraries lack these
}()
