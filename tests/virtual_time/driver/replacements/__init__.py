"""The search "replacements": operators' histories around lost disks and copied member ids."""
