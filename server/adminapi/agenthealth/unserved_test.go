package agenthealth

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var onNode = evidence.Origin{Cluster: "k", Node: "n1", NodeAgent: true}

// reportState opens the stream of the node's agent.
func (s *onePod) reportState(w *chanceryv1.WorkloadsState) *evidence.Stream {
	stream := s.config.Ledger.Recorder.Open(webID, "")
	stream.From(onNode)
	pkitest.Must(0, stream.Report(&chanceryv1.ConsumersState{Agent: make([]byte, 16), Workloads: w}))
	return stream
}

func (s *onePod) mounted(n uint32) *evidence.Stream {
	return s.reportState(&chanceryv1.WorkloadsState{Mounted: &chanceryv1.MountedVolumes{Pods: map[string]uint32{"uid": n}}})
}

func TestAPodIsWaitingOnlyIfItLacksSomethingOfChancerys(t *testing.T) {
	unreported := func(s *onePod) *evidence.Stream { return s.reportState(new(chanceryv1.WorkloadsState)) }
	for name, c := range map[string]struct {
		set  func(*onePod)
		want string
	}{
		"its node has never had an agent": {func(*onePod) {}, "WAITING"},
		"it has no volume":                {func(s *onePod) { s.mounted(0) }, "WAITING"},
		"it has one of two":               {func(s *onePod) { s.mounted(1) }, "WAITING"},
		"its proxy is not ready":          {func(s *onePod) { s.mounted(2); s.pod.Wait.Proxy = "it is not ready" }, "WAITING"},
		"the agent had left before": {func(s *onePod) {
			unreported(s).Close()
			time.Sleep(time.Second)
			s.pod.Wait.Since++
		}, "WAITING"},

		"it has both":                {func(s *onePod) { s.mounted(2) }, ""},
		"the agent restarts":         {func(s *onePod) { s.mounted(2).Close() }, ""},
		"the agent does not know":    {func(s *onePod) { unreported(s) }, ""},
		"that agent restarts":        {func(s *onePod) { unreported(s).Close() }, ""},
		"its identity is revoked":    {func(s *onePod) { s.revoked = true }, ""},
		"the pod watch is not fresh": {func(s *onePod) { s.unsynced = true }, ""},
	} {
		inSite(t, func(s *onePod) {
			s.pod.Pending = true
			s.pod.Wait = &podwatch.Wait{Since: time.Now().Unix(), Volumes: 2}
			c.set(s)
			time.Sleep(health.Grace("pod.waiting") - time.Second)
			s.expect(name+", at first", "")
			time.Sleep(time.Second)
			if got := s.expect(name, c.want); c.want != "" && !strings.Contains(got, "pod shop/web on node n1 has waited") {
				t.Errorf("%s: the example is %q", name, got)
			}
			time.Sleep(24 * time.Hour)
			s.expect(name+", a day later", c.want)
		})
	}
}

func TestAPodThatUsesItsSVIDHasItsVolumes(t *testing.T) {
	inSite(t, func(s *onePod) {
		s.pod.Wait = &podwatch.Wait{Since: time.Now().Unix(), Volumes: 3}
		s.reportState(&chanceryv1.WorkloadsState{
			Mounted: new(chanceryv1.MountedVolumes),
			Listed: []*chanceryv1.ReportedWorkload{{
				PodUid: "uid", Issuer: []byte{0xbb}, Overdue: time.Now().Unix() + 3000, Expires: time.Now().Unix() + 3600,
			}},
		})
		time.Sleep(10 * time.Minute)
		s.expect("while its image is pulled", "CURRENT")
	})
}

func TestAPodWithoutItsProxyHasTimeOnlyForARollout(t *testing.T) {
	inSite(t, func(s *onePod) {
		s.unserved.LacksProxy = true
		s.expect("created after the label", "UNINJECTED")
		s.unserved.OptedInLater = time.Now()
		time.Sleep(health.Grace("proxy.not-injected") - time.Second)
		s.expect("during the rollout", "")
		time.Sleep(time.Second)
		s.expect("never replaced", "UNINJECTED")
	})
}

func TestAFrozenVolumeIsNotCurrent(t *testing.T) {
	inSite(t, func(s *onePod) {
		s.report(onNode)
		s.expect("with the whole volume", "CURRENT")
		s.pod.Frozen = true
		if got := s.expect("with a subPath", "OVERDUE"); !strings.HasSuffix(got, "mount the whole volume); restart ") {
			t.Errorf("the example is %q", got)
		}
	})
}

func TestARestartIsAdvisedOnlyIfItMayHelp(t *testing.T) {
	for _, c := range []struct {
		refusal        string
		accountDeleted bool
		want           string
	}{
		{"", false, "(cause); restart the agent's pod on node n1"},
		{"TOKEN_EXPIRED", false, "(cause); restart the agent's pod on node n1"},
		{"NAME_NOT_ALLOWED", false, "(cause); restart "},
		{"", true, "(its ServiceAccount web was deleted; create it again); restart "},
	} {
		inSite(t, func(s *onePod) {
			s.accountDeleted = c.accountDeleted
			s.reportState(&chanceryv1.WorkloadsState{Listed: []*chanceryv1.ReportedWorkload{{
				PodUid: "uid", Invalid: true, Why: "cause", Refusal: c.refusal,
			}}})
			if got := s.expect(c.refusal, "INVALID"); !strings.HasSuffix(got, c.want) {
				t.Errorf("%+v: the example is %q", c, got)
			}
		})
	}
}

func TestAProxysRefusalIsTheCauseUntilItsNextCertificate(t *testing.T) {
	inSite(t, func(s *onePod) {
		s.call("linkerd", webID)
		time.Sleep(2 * time.Hour)
		s.refusal = &adminv1.RecentRefusal{Reason: "KEY_TYPE", Detail: "no RSA", Last: timestamppb.Now()}
		if got := s.expect("refused", "INVALID"); !strings.HasSuffix(got, "KEY_TYPE: no RSA); restart ") {
			t.Errorf("the example is %q", got)
		}
		s.call("linkerd", webID)
		time.Sleep(2 * time.Hour)
		if got := s.expect("silent", "INVALID"); !strings.HasSuffix(got, "Z; restart pod shop/web") {
			t.Errorf("the example is %q", got)
		}
	})
}
