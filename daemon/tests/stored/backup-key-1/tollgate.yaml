data_dir: data
cluster: { name: first }
