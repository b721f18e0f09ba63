package csi

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/api/delivery"
)

// The driver tells the agent which pods have their volumes. A pod's status cannot show whether it waits for those, or
// for its image or another volume.

const (
	reportInterval = 10 * time.Second
	// usualStart is how long a new volume goes unreported. Most pods use their SVID by then, and cause no report.
	usualStart = 15 * time.Second
)

// reportVolumes sends the number of each pod's volumes to the agent.
func (d *driver) reportVolumes(ctx context.Context) error {
	pods := map[string]uint32{}
	for target, since := range d.published.Range {
		if time.Since(since.(time.Time)) >= usualStart {
			pods[d.podOf(target.(string))]++
		}
	}
	conn, err := grpc.NewClient("passthrough:///agent", delivery.DialVolume(d.Socket, ""),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, reportInterval)
	defer cancel()
	_, err = delivery.NewDeliveryClient(conn).ReportVolumes(ctx, &delivery.ReportVolumesRequest{Pods: pods})
	return err
}

// isOwn reports whether the kubelet has recorded a mounted volume as this driver's. It does not touch the mount, since
// that of another driver may hang.
func (d *driver) isOwn(target string) bool {
	record, _ := os.ReadFile(filepath.Join(filepath.Dir(target), "vol_data.json"))
	return bytes.Contains(record, []byte(`"driverName":`+strconv.Quote(d.Name)))
}
