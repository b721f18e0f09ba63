package agent

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/cmd/chancery/svid"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/mesh/capture"
)

// CSICommand returns `chancery csi`.
func CSICommand(extensions []csi.Extension) *cobra.Command {
	c := csi.Config{Write: svid.WriteVolume, Extensions: extensions}
	var logs cli.LogFlags
	var captureSocket, nodeIPs string
	var asSPIFFE bool
	cmd := &cobra.Command{
		Use: "csi", Short: "Run the CSI driver that gives pods the agent's socket or SVID files", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			c.Logger, err = logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			if c.Node == "" {
				return errors.New("--node is required: the name of this node")
			}
			c.Socket = filepath.Join(c.SocketDir, filepath.Base(agent.DefaultSocket))
			c.Version = cmd.Root().Version
			node, err := capture.ParseAddresses(nodeIPs)
			if err != nil {
				return fmt.Errorf("--node-ip: %w", err)
			}
			if captureSocket != "" && len(node) == 0 {
				return errors.New("--capture-socket needs --node-ip: the pod's status.hostIP")
			}
			g, ctx := errgroup.WithContext(cmd.Context())
			c.Memory = csi.NewMemory(ctx)
			c.Containers = &csi.Containers{Of: agent.NewAttestor("").Container}
			g.Go(func() error { return csi.Serve(ctx, c) })
			// Serve the same driver a second time, under the name that pods of SPIRE's chart refer to.
			if asSPIFFE {
				second := c
				second.Name = csi.SPIFFEDriverName
				g.Go(func() error { return csi.Serve(ctx, second) })
			}
			if captureSocket != "" {
				g.Go(func() error { return capture.Installer{Node: node}.Serve(ctx, captureSocket) })
			}
			return process.Ended(cmd.Context(), g.Wait())
		},
	}
	cmd.Flags().StringVar(&c.Node, "node", "", "name of this node")
	cmd.Flags().StringVar(&c.SocketDir, "socket-dir", filepath.Dir(agent.DefaultSocket),
		"directory of the agent's socket")
	cmd.Flags().StringVar(&c.KubeletDir, "kubelet-dir", "/var/lib/kubelet", "root directory of the kubelet")
	cmd.Flags().StringVar(&captureSocket, "capture-socket", "",
		"also install pods' capture rules for the agent, whose node.captureInstaller is this socket")
	cmd.Flags().StringVar(&nodeIPs, "node-ip", "",
		"the node's IP addresses, by which --capture-socket recognizes and refuses its network namespace")
	cmd.Flags().BoolVar(&asSPIFFE, "spiffe-driver", false,
		"also register as "+csi.SPIFFEDriverName+", in place of the driver of SPIRE's chart")
	logs.Add(cmd)
	return cmd
}
