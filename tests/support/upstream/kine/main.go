// kine with only its PostgreSQL driver. Upstream's program also links NATS, SQLite and Pebble.
// The flags have upstream's names, and all other settings have upstream's defaults.
package main

import (
	"context"
	"flag"
	"log"
	"math"
	"net"
	"sync"
	"time"

	"github.com/k3s-io/kine/pkg/drivers"
	"github.com/k3s-io/kine/pkg/drivers/generic"
	_ "github.com/k3s-io/kine/pkg/drivers/pgsql"
	"github.com/k3s-io/kine/pkg/server"
	"github.com/k3s-io/kine/pkg/tls"
	"go.etcd.io/etcd/server/v3/embed"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
)

func main() {
	config := drivers.Config{
		ConnectionPoolConfig: generic.ConnectionPoolConfig{MaxIdle: 20, MaxIdleTime: 2 * time.Minute},
		CompactBatchSize:     1000,
		CompactMinRetain:     1000,
		CompactTimeout:       5 * time.Second,
		PollBatchSize:        500,
		PollInterval:         time.Second,
	}
	var files tls.Config
	address := flag.String("listen-address", "", "HOST:PORT for etcd clients")
	flag.StringVar(&config.Endpoint, "endpoint", "", "URL of the database")
	flag.IntVar(&config.ConnectionPoolConfig.MaxOpen, "datastore-max-open-connections", 0, "size of the pool")
	flag.StringVar(&files.CertFile, "server-cert-file", "", "serving certificate")
	flag.StringVar(&files.KeyFile, "server-key-file", "", "key of the serving certificate")
	flag.StringVar(&files.TrustedCAFile, "trusted-ca-file", "", "CA of the clients")
	flag.Parse()

	_, backend, err := drivers.New(context.Background(), &sync.WaitGroup{}, &config)
	check(err)
	check(backend.Start(context.Background()))
	serving, err := files.ServerConfig()
	check(err)
	service := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(serving)),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: embed.DefaultGRPCKeepAliveMinTime}),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time:    embed.DefaultGRPCKeepAliveInterval,
			Timeout: embed.DefaultGRPCKeepAliveTimeout,
		}),
		grpc.MaxConcurrentStreams(embed.DefaultMaxConcurrentStreams),
		grpc.MaxRecvMsgSize(int(embed.DefaultMaxRequestBytes)+512*1024),
		grpc.MaxSendMsgSize(math.MaxInt32),
	)
	server.New(backend, "https", 5*time.Second, "3.6.11").Register(service)
	listener, err := net.Listen("tcp", *address)
	check(err)
	check(service.Serve(listener))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
