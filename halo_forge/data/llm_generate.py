from haloforge.data.generating import *
