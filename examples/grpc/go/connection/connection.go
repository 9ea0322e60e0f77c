// Package connection makes the client verify its servers, and notice a silent one. By default it does neither.
package connection

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
)

// Configure applies to all clients of the process, so call it before the first. Without caFile, any certificate is accepted.
func Configure(caFile string) error {
	options := []rmq.ConnOption{
		rmq.WithDialOptions(grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second})),
		rmq.WithDialTimeout(20 * time.Second), // The default ends before the next address of a name is tried.
	}
	if caFile != "" {
		roots, err := readRoots(caFile)
		if err != nil {
			return err
		}
		options = append(options, rmq.WithTLSConfig(&tls.Config{RootCAs: roots}))
	}
	// The client ignores rmq.WithConnOptions, so this variable is the only way to pass them.
	connect := rmq.NewRpcClient
	rmq.NewRpcClient = func(target string, others ...rmq.RpcClientOption) (rmq.RpcClient, error) {
		return connect(target, append(others, rmq.WithRpcClientConnOption(options...))...)
	}
	return nil
}

func readRoots(caFile string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s has no certificate", caFile)
	}
	return roots, nil
}
