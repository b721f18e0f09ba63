package syncwire

// The beginnings of those lines of SyncRequest.not_enforcing that report a fallback, which weakens a check. The other
// lines describe consumers that never check CRLs.
const (
	// NoticeWithheld is sent by an agent with one identity, if it serves no CRLs although it has some.
	NoticeWithheld = "CRLs are withheld from its proxies"
	// NoticeNotServed is the same from an agent with many identities.
	NoticeNotServed = "CRLs are not served to "
	// NoticeFallback reports any other fallback.
	NoticeFallback = "fallback: "
	// NoticeCertificate follows NoticeFallback for a problem with a gateway's certificate.
	NoticeCertificate = "gateway "
	// NoticeShortCRLs follows NoticeFallback if the CSI driver lacks the memory for the CRLs.
	NoticeShortCRLs = "crl.pem of "
	// NoticeUnpinned follows NoticeFallback for the writers that would need --id after a reboot.
	NoticeUnpinned = "svid watch --write "
	// NoticeUnsupported follows NoticeFallback for a proxy that cannot apply part of its configuration.
	NoticeUnsupported = "Envoy of "
	// NoticeOutdatedProxy precedes the workload of a proxy that the agent should configure, and that is too old.
	NoticeOutdatedProxy = "the proxy of "
	// ProxyIsRefused follows that workload if the agent refuses the proxy, and precedes the reason.
	ProxyIsRefused = " is refused: "
)
