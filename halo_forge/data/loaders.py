from haloforge.data.loaders import *
