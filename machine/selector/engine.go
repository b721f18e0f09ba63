package selector

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/sds/socket"
)

const (
	// ownerPlaceholder marks the socket of a rootless engine, and stands for its user's UID.
	ownerPlaceholder = "{uid}"
	maxEngineAnswer  = 4 << 20
)

// DefaultContainerSockets returns the standard API sockets of Docker and Podman.
func DefaultContainerSockets() []string {
	return []string{
		"/run/docker.sock", "/run/podman/podman.sock",
		"/run/user/{uid}/docker.sock", "/run/user/{uid}/podman/podman.sock",
	}
}

var errNotFound = errors.New("the engine does not know it")

// engine is Docker's API on a Unix socket, which Podman serves too.
type engine struct {
	path  string
	owner string // UID of the user that must serve the socket
}

// enginesOf returns the engines that may run a user's containers. For root, they are the sockets without
// ownerPlaceholder. For any other UID, they are the sockets with it.
func enginesOf(sockets []string, owner string) (all []engine) {
	for _, path := range sockets {
		if rootless := strings.Contains(path, ownerPlaceholder); rootless == (owner != "0") {
			all = append(all, engine{strings.ReplaceAll(path, ownerPlaceholder, owner), owner})
		}
	}
	return all
}

// inspection is the part of GET /containers/ID/json that selectors need.
type inspection struct {
	ID, Name, Image string
	State           struct {
		Running bool
		Pid     int
	}
	Config struct {
		Image  string
		Labels map[string]string
	}
}

// inspect asks the engine about the container with exactly this ID. It returns errNotFound if there is none.
func (e engine) inspect(ctx context.Context, id string) (found inspection, err error) {
	if err = e.get(ctx, "/containers/"+id+"/json", &found); err == nil && found.ID != id {
		err = errNotFound // engines also look containers up by name
	}
	return found, err
}

// describe converts an inspection. The image's digests take another request, which is made only when they are needed.
func (e engine) describe(found inspection) *container {
	digests := func() ([]string, error) {
		ctx, cancel := context.WithTimeout(context.Background(), engineTimeout)
		defer cancel()
		var image struct{ RepoDigests []string }
		err := e.get(ctx, "/images/"+url.PathEscape(found.Image)+"/json", &image)
		if err != nil && !errors.Is(err, errNotFound) {
			return nil, &Error{ReasonEngineUnavailable, err}
		}
		all := []string{"sha256:" + strings.TrimPrefix(found.Image, "sha256:")}
		for _, reference := range image.RepoDigests {
			_, digest, _ := strings.Cut(reference, "@")
			all = append(all, digest)
		}
		return all, nil
	}
	return &container{
		name: strings.TrimPrefix(found.Name, "/"), image: found.Config.Image, labels: found.Config.Labels,
		digests: sync.OnceValues(digests),
	}
}

// get requests a path of the API, and decodes the JSON response into answer. The status 404 yields errNotFound.
func (e engine) get(ctx context.Context, path string, answer any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://engine"+path, nil)
	if err != nil {
		return err
	}
	transport := &http.Transport{DialContext: e.dial, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return fmt.Errorf("engine %s: %w", e.path, err)
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		if err := json.NewDecoder(io.LimitReader(response.Body, maxEngineAnswer)).Decode(answer); err != nil {
			return fmt.Errorf("engine %s: reading an answer of at most %d bytes: %w", e.path, maxEngineAnswer, err)
		}
		return nil
	case http.StatusNotFound:
		return errNotFound
	}
	return fmt.Errorf("engine %s answered with status %d", e.path, response.StatusCode)
}

// dial checks who listens before it sends anything, because a user can make its socket a link to another's.
func (e engine) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	raw, err := new(net.Dialer).DialContext(ctx, "unix", e.path)
	if err != nil {
		return nil, err
	}
	conn, info, err := socket.Credentials{}.ServerHandshake(raw)
	if err != nil {
		raw.Close()
		return nil, err
	}
	if uid := decimal(info.(socket.Info).Peer.UID); uid != e.owner {
		conn.Close()
		return nil, fmt.Errorf("the socket is served by UID %s, not %s", uid, e.owner)
	}
	return conn, nil
}
