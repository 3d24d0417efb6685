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
		{Use: "origins", Short: "File, HTTP and S3 origins: caching rules, redirects and retries", Long: originsTopic},
		{Use: "memcached", Short: "Memcached compatibility, consistency and authentication", Long: memcachedTopic},
	}
}
