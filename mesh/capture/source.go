package capture

import "net/netip"

// Applications trust clients with a loopback address, a private one, or one of their own interfaces. So the rules
// translate the source of each connection that the proxy makes for a remote client, and which it marks with
// RemotePriority. The proxy need not know a pod's rules: without the translation, the mark has no effect.
//
// The proxy's socket keeps its loopback address. Such a connection cannot leave the pod, and the kernel reuses its port
// without waiting for the end of TIME_WAIT.

// RemotePriority is the value of the socket option SO_PRIORITY that asks for the translation. Unlike SO_MARK, it needs
// no privilege.
const RemotePriority = 5

// source is the address of the proxy's connections to the application, for one IP version.
type source struct {
	bound    netip.Addr // that of the proxy's socket
	apparent netip.Addr // what the application sees after the translation
}

// The apparent addresses are in the retired network of 6to4 relays (RFC 7526), which is assigned to nobody, and in its
// image under the prefix of NAT64. Some libraries count the networks for documentation and benchmarks as private.
var (
	source4 = source{netip.MustParseAddr("127.0.0.6"), netip.MustParseAddr("192.88.99.6")}
	source6 = source{netip.MustParseAddr("::6"), netip.MustParseAddr("64:ff9b::192.88.99.6")}
	sources = []source{source4, source6}
)

func sourceFor(pod netip.Addr) source {
	if pod.Is4() {
		return source4
	}
	return source6
}

// ProxySource returns the address from which the proxy's user reaches the application at an address of the pod.
func ProxySource(pod netip.Addr) netip.Addr { return sourceFor(pod).bound }
