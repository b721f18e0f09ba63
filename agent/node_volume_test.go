//go:build !noclientset

package agent_test

import (
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/test/nodetest"
)

// checkVolumes connects as the CSI driver does, from the agent's pod and from another.
func (s *nodeSite) checkVolumes(agent, web, db *corev1.Pod) {
	fetch := func(caller, volume *corev1.Pod) (*x509svid.SVID, error) {
		s.Caller.Store(string(caller.UID))
		dial := delivery.DialVolume(s.Dir+"/s/a.sock", string(volume.UID))
		return workloadapi.FetchX509SVID(s.Context(), workloadapi.WithAddr("unix:///unused"), workloadapi.WithDialOptions(dial))
	}
	if svid, err := fetch(agent, web); err != nil || svid.ID.String() != nodetest.IDOf(web).String() {
		s.Errorf("the driver got %v, %v", svid, err)
	}
	if svid, err := fetch(db, web); status.Code(err) != codes.PermissionDenied {
		s.Errorf("a pod that names another got %v, %v", svid, err)
	}
	for caller, want := range map[*corev1.Pod]codes.Code{agent: codes.OK, db: codes.PermissionDenied} {
		s.Caller.Store(string(caller.UID))
		conn, err := grpc.NewClient("passthrough:///agent", delivery.DialVolume(s.Dir+"/s/a.sock", ""),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err == nil {
			_, err = delivery.NewDeliveryClient(conn).ReportVolumes(s.Context(), new(delivery.ReportVolumesRequest))
			conn.Close()
		}
		if status.Code(err) != want {
			s.Errorf("pod %s reports volumes: %v", caller.Name, err)
		}
	}
}
