package operator

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/issuelogtest"
	"github.com/chancery-project/chancery/internal/limits"
)

func TestViewersCannotTakeAllReaders(t *testing.T) {
	var s slots
	var releases []func()
	for range 2 { // the second round shows that all slots came back
		for i, c := range []struct {
			name string
			role roles.Role
			want bool
		}{
			{"victor", roles.Viewer, true}, {"victor", roles.Viewer, true}, {"victor", roles.Viewer, false},
			{"vera", roles.Viewer, true}, {"vic", roles.Viewer, false},
			{"alice", roles.Admin, true}, {"alice", roles.Admin, false},
		} {
			slot, err := s.take(access.WithCaller(t.Context(), access.Caller{Name: c.name, Role: c.role}))
			if (err == nil) != c.want {
				t.Fatalf("call %d, by %s: %v", i, c.name, err)
			} else if err == nil {
				releases = append(releases, slot.release)
			}
		}
		for ; len(releases) > 0; releases = releases[1:] {
			releases[0]()
		}
	}
}

func TestPausedCallsHoldNoSlot(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "log")
	key, err := issuelog.Create(dir, "cluster.local/chancery/log/16909060")
	must(t, err)
	log, err := issuelog.Open(issuelog.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	must(t, log.Write(issuelogtest.Pairs(0, 400))) // more than the buffers of a stream
	must(t, log.Close())
	synctest.Test(t, func(t *testing.T) {
		g := limits.NewServer(limits.Config{
			Method: func(string) limits.Method { return limits.Method{Message: 1 << 10} }, Budget: 1 << 20,
		})
		adminv1.RegisterOperatorServer(g, New(Config{
			LogDir: dir, LogKey: key, RecordRead: func(string, string) {},
			ActorOf: func(context.Context) (string, error) { return "root", nil },
		}))
		l := bufconn.Listen(64 << 10)
		go g.Serve(l)
		defer g.Stop()
		conn, err := grpc.NewClient("passthrough:t", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithStaticStreamWindowSize(64<<10),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
		must(t, err)
		defer conn.Close()
		client := adminv1.NewOperatorClient(conn)
		var resumes []func() (int, error)
		for i := range maxOpenReaders {
			if i%2 == 0 {
				search, err := client.SearchLog(t.Context(), new(adminv1.SearchLogRequest))
				must(t, err)
				resumes = append(resumes, func() (int, error) { return countRest(search) })
			} else {
				copying, err := client.CopyLog(t.Context(), new(adminv1.CopyLogRequest))
				must(t, err)
				resumes = append(resumes, func() (int, error) { return countRest(copying) })
			}
			time.Sleep(time.Minute)
		}
		_, err = client.ProveSerial(t.Context(), &adminv1.ProveSerialRequest{Serial: issuelogtest.Serial(1)})
		must(t, err)
		if _, err := resumes[0](); status.Code(err) != codes.Aborted {
			t.Errorf("the longest pause of too many: %v", err)
		}
		counts := map[int]int{}
		for _, resume := range resumes[1:] {
			n, err := resume()
			must(t, err)
			counts[n]++
		}
		if len(counts) != 2 {
			t.Errorf("the calls of one kind got different numbers of messages: %v", counts)
		}
	})
}

func countRest[T any](stream grpc.ServerStreamingClient[T]) (n int, _ error) {
	for ; ; n++ {
		if _, err := stream.Recv(); err == io.EOF {
			return n, nil
		} else if err != nil {
			return n, err
		}
	}
}

func TestAResumedCallWaitsForASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s slots
		paused, err := s.take(t.Context())
		must(t, err)
		resumed := make(chan error, 1)
		var last *reader
		go func() {
			resumed <- paused.send(func() (err error) {
				for i := range maxReaders {
					if last, err = s.take(t.Context()); err != nil {
						return fmt.Errorf("call %d beside a paused one: %w", i, err)
					}
				}
				return nil
			})
		}()
		if synctest.Wait(); len(resumed) > 0 {
			t.Fatalf("the call went on without a slot: %v", <-resumed)
		}
		last.release()
		must(t, <-resumed)
	})
}
