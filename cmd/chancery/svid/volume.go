package svid

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/internal/agent/csi"
	"github.com/chancery-project/chancery/internal/api/delivery"
	"github.com/chancery-project/chancery/internal/identity/svidfiles"
)

// WriteVolume is `svid watch --write` for a pod's volume, in the CSI driver.
func WriteVolume(ctx context.Context, v csi.Volume) error {
	stderr := slog.NewLogLogger(v.Logger.Handler(), slog.LevelWarn).Writer()
	f := &flags{socket: v.Socket, write: v.Dir, format: "text", volume: &v, files: svidfiles.Config{
		Dir: v.Dir, Formats: []string{svidfiles.FormatPEM}, Access: svidfiles.VolumeAccess(v.Group),
		Warn: func(err error) { warn(stderr, err) },
	}}
	return f.watch(ctx, io.Discard, stderr)
}

// dialOptions make the connection one for the volume's pod, if there is a volume.
func (f *flags) dialOptions() []grpc.DialOption {
	if f.volume == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		d := net.Dialer{LocalAddr: delivery.VolumeAddress(f.volume.PodUID)}
		return d.DialContext(ctx, "unix", f.volume.Socket)
	})}
}

// checkPod keeps the driver's own SVID out of a volume.
func (f *flags) checkPod(r response) error {
	if f.volume != nil && r.details.GetPodUid() != f.volume.PodUID {
		return errors.New("the agent does not serve volumes; it must be a node agent of the driver's release")
	}
	return nil
}

// report passes a result on to the driver, if there is a volume.
func (f *flags) report(err error) {
	if f.volume != nil {
		f.volume.Report(err)
	}
}
