package main

import (
	_ "embed"

	"github.com/spf13/cobra"
)

var (
	//go:embed help_origins.txt
	originsTopic string
	//go:embed help_memcached.txt
	memcachedTopic string
)

// newHelpTopics returns what "help" explains besides the commands. Cobra lists a command that runs
// nothing as a topic.
func newHelpTopics() []*cobra.Command {
	return []*cobra.Command{
		{Use: "origins", Short: "How files, HTTP services and S3 are asked", Long: originsTopic},
		{Use: "memcached", Short: "What the clients of memcached can expect", Long: memcachedTopic},
	}
}
