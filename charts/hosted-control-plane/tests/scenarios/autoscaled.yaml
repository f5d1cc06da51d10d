apiServer:
  autoscaled: true
