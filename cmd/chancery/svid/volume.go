package svid

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds/svidfiles"
	"github.com/chancery-project/chancery/trust"
)

// volumePassword opens a volume's PKCS#12 stores. It is Java's usual one: only the files' mode protects the key.
const volumePassword = "changeit"

// WriteVolume is `svid watch --write` for a pod's volume, in the CSI driver.
func WriteVolume(ctx context.Context, v csi.Volume) error {
	stderr := slog.NewLogLogger(v.Logger.Handler(), slog.LevelWarn).Writer()
	f := &flags{socket: v.Socket, write: v.Dir, format: "text", volume: &v, files: svidfiles.Config{
		Dir: v.Dir, Formats: []string{v.Format}, Password: volumePassword, Access: svidfiles.VolumeAccess(v.Group),
		Warn: func(err error) { warn(stderr, err) }, Volume: true,
	}}
	f.program = csi.NewProgram(v)
	f.files.Outdated = func() bool { return (f.crls != nil && !v.Memory.Suits(f.crls)) || f.program.Outdated() }
	return f.watch(ctx, io.Discard, stderr)
}

// storeVolume writes a volume's files, with the driver's copy of the CRLs. It also applies the pod's choice of signal.
func (s *sink) storeVolume(ctx context.Context, r response, c svidfiles.Content) error {
	s.program.Configure(s.writer, r.details.GetSignal())
	c.NoCRLs = s.volume.NoCRLs
	if version := r.details.GetCrlVersion(); version != "" && !c.NoCRLs {
		shared, err := s.volume.Memory.CRLs(ctx, version, func(room int64) (*delivery.FetchCRLsResponse, error) {
			ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
			defer cancel()
			request := &delivery.FetchCRLsRequest{Receipt: r.details.GetReceipt(), MaxBytes: room}
			withRoots := grpc.MaxCallRecvMsgSize(2 * trust.MaxCRLBytes)
			return delivery.NewDeliveryClient(r.conn).FetchCRLs(ctx, request, withRoots)
		})
		if err != nil {
			return fmt.Errorf("asking the agent for the CRLs: %w", err)
		}
		s.crls = shared
		r.crls = shared.GetCrls()
		c.CRLs = shared.PEM
	}
	return s.volume.Memory.Write(ctx, func() error { return s.writeFiles(r, c) })
}

// shortfall says what the driver's memory limit does to the CRLs, if there is a volume.
func (f *flags) shortfall() string {
	if f.crls == nil {
		return ""
	}
	return f.volume.Memory.Shortfall(f.crls)
}

// dialOptions make the connection one for the volume's pod, if there is a volume.
func (f *flags) dialOptions() []grpc.DialOption {
	if f.volume == nil {
		return nil
	}
	return []grpc.DialOption{delivery.DialVolume(f.volume.Socket, f.volume.PodUID)}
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
