// Package csi is a CSI driver for inline volumes that contain the agent's socket, the pod's SVID as files, or what an
// extension supplies. Pods under the restricted Pod Security Standard may use such volumes, but not hostPath.
//
// It mounts the socket's directory rather than the socket, so pods see the new socket of a restarted agent. The mount
// is read-only, so no pod can replace the socket.
//
// A pod can ask for a signal after each update of its files. The server finds the container, the agent passes that on
// with the SVID, and Program signals it. Only the driver can do so, because the agent is not privileged.
package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/volumes"
)

// DriverName is the name that pods give as csi.driver.
const DriverName = volumes.Driver

// SPIFFEDriverName is the name of the driver that SPIRE's chart installs.
const SPIFFEDriverName = "csi.spiffe.io"

// Config configures the driver.
type Config struct {
	Name       string // default DriverName
	Node       string
	SocketDir  string
	KubeletDir string // the same path as on the host
	Version    string
	Logger     *slog.Logger

	// Write keeps the files of a volume until ctx is canceled. It gets them from the agent's Socket.
	Write      func(context.Context, Volume) error
	Socket     string
	Memory     *Memory
	Containers *Containers

	Extensions []Extension
}

type driver struct {
	spec.UnimplementedIdentityServer
	spec.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer
	Config
	kinds     map[string]VolumeKind // those of the extensions, by the attribute `files`
	stop      context.CancelCauseFunc
	stopping  <-chan struct{}
	published sync.Map // the time.Time at which each volume was complete, by target path

	mu      sync.Mutex         // serializes mounts, and guards what follows
	writers map[string]*writer // by target path
}

// maxRequest has room for the attributes of any volume, which a pod's author chooses.
const maxRequest = 2 << 20

// Serve registers with the kubelet and serves it, until ctx is canceled or the kubelet rejects the registration.
func Serve(ctx context.Context, c Config) error {
	c.Name = cmp.Or(c.Name, DriverName)
	path := filepath.Join(c.KubeletDir, "plugins_registry", c.Name+".sock")
	l, err := listen(path)
	if err != nil {
		return err
	}
	defer l.Close()
	serving, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	d := &driver{
		Config: c, kinds: kindsOf(c.Extensions), stop: stop, stopping: serving.Done(), writers: map[string]*writer{},
	}
	defer d.stopWriters()
	if err := d.resume(); err != nil {
		return fmt.Errorf("finding the volumes with files: %w", err)
	}
	g := limits.NewServer(limits.Config{
		Method:      func(string) limits.Method { return limits.Method{Message: maxRequest} },
		Credentials: insecure.NewCredentials(), Budget: 4 * maxRequest, Logger: c.Logger,
	})
	spec.RegisterIdentityServer(g, d)
	spec.RegisterNodeServer(g, d)
	registration.RegisterRegistrationServer(g, d)
	context.AfterFunc(serving, g.GracefulStop)
	go task.Loop{Every: reportInterval}.Run(serving, task.Do(func() { d.registerAgain(g.Server, path) }))
	if c.Name == DriverName {
		go task.Loop{Every: reportInterval}.Run(serving, d.reportVolumes) // the servers report an agent that is down
	}
	err = g.Serve(l)
	if ctx.Err() != nil {
		return nil
	}
	return cmp.Or(context.Cause(serving), err)
}

// listen creates the socket by which the kubelet finds the driver.
func listen(path string) (net.Listener, error) {
	if err := sys.IgnoreMissing(sys.Remove(path)); err != nil {
		return nil, err
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("registering with the kubelet (check --kubelet-dir): %w", err)
	}
	if err := sys.ChmodSocket(path, 0o600); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// registerAgain replaces a deleted socket, without which the kubelet forgets the driver.
func (d *driver) registerAgain(g *grpc.Server, path string) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	if l, err := listen(path); err != nil {
		d.stop(err)
	} else {
		go g.Serve(l)
	}
}

// GetInfo names no endpoint, which makes the kubelet send CSI calls to the registration socket.
func (d *driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{
		Type: registration.CSIPlugin, Name: d.Name, SupportedVersions: []string{"1.0.0"},
	}, nil
}

func (d *driver) NotifyRegistrationStatus(
	_ context.Context, s *registration.RegistrationStatus,
) (*registration.RegistrationStatusResponse, error) {
	if s.GetPluginRegistered() {
		d.Logger.Info("CSI driver registered with the kubelet", "driver", d.Name)
	} else {
		d.stop(fmt.Errorf("the kubelet rejected the CSI driver: %s", s.GetError()))
	}
	return &registration.RegistrationStatusResponse{}, nil
}

func (d *driver) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: d.Name, VendorVersion: d.Version}, nil
}

func (d *driver) GetPluginCapabilities(
	context.Context, *spec.GetPluginCapabilitiesRequest,
) (*spec.GetPluginCapabilitiesResponse, error) {
	return &spec.GetPluginCapabilitiesResponse{}, nil
}

func (d *driver) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	_, err := os.Stat(d.SocketDir)
	return &spec.ProbeResponse{}, err
}

func (d *driver) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: d.Node}, nil
}

func (d *driver) NodeGetCapabilities(
	context.Context, *spec.NodeGetCapabilitiesRequest,
) (*spec.NodeGetCapabilitiesResponse, error) {
	// With this one, the kubelet passes on a pod's fsGroup.
	group := &spec.NodeServiceCapability_RPC{Type: spec.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP}
	return &spec.NodeGetCapabilitiesResponse{
		Capabilities: []*spec.NodeServiceCapability{{Type: &spec.NodeServiceCapability_Rpc{Rpc: group}}},
	}, nil
}
