package server

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

// nodeVariable names the Kubernetes node of this server. The chart sets it.
const nodeVariable = "CHANCERY_NODE"

// maxNodesFile bounds the list of the nodes on which a replica has run.
const maxNodesFile = 1 << 20

// rememberNode adds this server's node to the list in its state directory, and returns that list. Each of those nodes
// has had the sealing key.
func rememberNode(dir string, logger *slog.Logger) []string {
	node := os.Getenv(nodeVariable)
	path := filepath.Join(dir, "server-nodes")
	data, err := infile.Read(path, maxNodesFile)
	nodes := strings.Fields(string(data))
	if node == "" || slices.Contains(nodes, node) {
		return nodes
	}
	nodes = append(nodes, node)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = durable.Replace(path, []byte(strings.Join(nodes, "\n")+"\n"), 0o600)
	}
	if err != nil {
		logger.Warn("cannot record this server's node, so a later `revoke --node` may not mention it", "reason",
			err.Error())
	}
	return nodes
}
