package agent

import (
	"errors"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/csi"
	"github.com/chancery-project/chancery/internal/process"
)

// CSICommand returns `chancery csi`.
func CSICommand() *cobra.Command {
	var c csi.Config
	var logs cli.LogFlags
	cmd := &cobra.Command{
		Use: "csi", Short: "Run the CSI driver that mounts the agent's socket into pods", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if c.Logger, err = logs.Logger(cmd.ErrOrStderr()); err != nil {
				return err
			}
			if c.Node == "" {
				return errors.New("--node is required: the name of this node")
			}
			c.Version = cmd.Root().Version
			return process.Ended(cmd.Context(), csi.Serve(cmd.Context(), c))
		},
	}
	cmd.Flags().StringVar(&c.Node, "node", "", "name of this node")
	cmd.Flags().StringVar(&c.SocketDir, "socket-dir", filepath.Dir(agent.DefaultSocket),
		"directory of the agent's socket")
	cmd.Flags().StringVar(&c.KubeletDir, "kubelet-dir", "/var/lib/kubelet", "root directory of the kubelet")
	logs.Add(cmd)
	return cmd
}
