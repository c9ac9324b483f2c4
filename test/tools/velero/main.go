// Command velero is Velero's server without its command-line client, which has more dependencies.
// Tests create the objects Backup and Restore themselves.
package main

import (
	"os"

	"github.com/spf13/cobra"
	"github.com/vmware-tanzu/velero/pkg/client"
	"github.com/vmware-tanzu/velero/pkg/cmd/server"
	"github.com/vmware-tanzu/velero/pkg/cmd/server/plugin"
)

func main() {
	factory := client.NewFactory("velero", client.VeleroConfig{})
	root := &cobra.Command{Use: "velero"}
	factory.BindFlags(root.PersistentFlags())
	// The server starts this program again for its built-in plugins.
	root.AddCommand(server.NewCommand(factory), plugin.NewCommand(factory))
	if root.Execute() != nil {
		os.Exit(1)
	}
}
