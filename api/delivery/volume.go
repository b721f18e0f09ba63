package delivery

import (
	"context"
	"crypto/rand"
	"net"
	"strings"

	"google.golang.org/grpc"
)

// volumePrefix begins the abstract socket address by which the CSI driver names the pod of a connection.
const volumePrefix = "@chancery-volume/"

// SharedCRLsHeader is the gRPC header that the CSI driver sets to "true" to get the CRLs from FetchCRLs instead.
const SharedCRLsHeader = "chancery-shared-crls"

// VolumeAddress returns a new local address for a connection that serves a volume of a pod.
func VolumeAddress(podUID string) net.Addr {
	return &net.UnixAddr{Net: "unix", Name: volumePrefix + podUID + "/" + rand.Text()}
}

// DialVolume returns the option that makes a connection to the agent's socket one for the volumes of a pod.
func DialVolume(socket, podUID string) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		d := net.Dialer{LocalAddr: VolumeAddress(podUID)}
		return d.DialContext(ctx, "unix", socket)
	})
}

// VolumePod returns the pod that a client's address names, if any. Every client can choose its address.
func VolumePod(client net.Addr) (podUID string, named bool) {
	a, _ := client.(*net.UnixAddr)
	if a == nil {
		return "", false
	}
	rest, named := strings.CutPrefix(a.Name, volumePrefix)
	podUID, _, _ = strings.Cut(rest, "/")
	return podUID, named
}

// Size returns the bytes of the CRLs.
func (r *FetchCRLsResponse) Size() (n int64) {
	for _, der := range r.GetCrls() {
		n += int64(len(der))
	}
	return n
}
