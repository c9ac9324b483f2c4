package main

import (
	"slices"

	"github.com/spf13/cobra"
)

const rootHelp = `Shoal delivers large AI models to the machines that serve them.

Where to begin:
  Install the Helm chart, give a Pod the annotation "shoal.dev/use: hf://OWNER/NAME", and send it a request. The guide
  https://github.com/shoal-project/shoal/blob/main/docs/vllm.md does that with vLLM. shoal doctor checks the cluster.

Then:
  To fetch a model before any Pod asks for it, run shoal distribute, or write a ModelDistribution for shoal apply.
  Without Kubernetes, use shoal push and shoal pull. shoal demo shows a delivery on this machine.

The manual is at https://github.com/shoal-project/shoal/tree/main/docs.`

const rootExamples = `  # Find out why a Pod waits for its model.
  shoal explain pod/vllm-0

  # Bring a model from Hugging Face to a claim (PVC) that Pods can mount.
  shoal distribute hf://Qwen/Qwen3-0.6B

  # Store a folder as an image in a registry, without Kubernetes.
  shoal push ./Qwen3-8B registry.example.com/models/qwen3-8b:v1`

// groupCommands sorts the commands of root into the groups of its help. The others are listed as additional commands.
func groupCommands(root *cobra.Command) {
	for _, group := range []struct {
		title    string
		commands []string
	}{
		{"Get Started:", []string{"demo", "distribute", "doctor"}},
		{"Deliver Models to Clusters:", []string{"apply", "cache", "delete-image", "keep", "migrate", "pin", "plan", "refresh"}},
		{"See What Happens:", []string{"dashboard", "explain", "status"}},
		{"Work with Model Images:", []string{"copy", "inspect", "pull", "push", "sign", "verify"}},
		{"Manage an Installation:", []string{"cluster", "uninstall"}},
		{"Manage a Region without Kubernetes:", []string{"certs", "desired", "memory"}},
		{"Run a Component (the Helm chart does this for you):", []string{"controller", "mirror", "peer", "registry", "tracker"}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, cmd := range root.Commands() {
			if slices.Contains(group.commands, cmd.Name()) {
				cmd.GroupID = group.title
			}
		}
	}
}
